apiVersion: v2
name: tidings
description: A publish/subscribe server with a durable log. Subscribers resume without gaps or duplicates.
type: application
version: 0.7.0
appVersion: 0.7.0
# For the sleep action of preStop.
kubeVersion: ">=1.30.0-0"
