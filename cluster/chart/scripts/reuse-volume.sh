# Runs once in each new pod of a broker. A broker that was scaled away has left the cluster for good, but its volume stays. If the
# directory stores no shard, it is emptied, so that the pod joins as a new broker.
set -eu

cd "$TIDINGS_DATA"
# The folder exists once the broker belongs to a cluster.
if [ -d shards ] && [ -z "$(ls -A shards)" ]; then
  echo "This volume stores no shard, so the broker starts with an empty data directory."
  # 'shards' goes last, so that an interrupted run is repeated.
  for entry in *; do
    case $entry in shards | lost+found) ;; *) rm -r "./$entry" ;; esac
  done
  rmdir shards
fi
