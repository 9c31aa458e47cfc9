# Runs in each new pod of a broker. $CREATE is set only while 'helm install' runs, so brokers that lose their volumes later wait.
set -eu

case $POD in *-0) ;; *) exit 0 ;; esac
# The folder exists once the broker belongs to a cluster.
if [ "${CREATE:-}" = yes ] && [ ! -d "$TIDINGS_DATA/shards" ]; then tidings init; fi
