"""Shared by the tests that run real nodes: starts nodes and clusters, sends requests, subscribes, and injects failures."""
