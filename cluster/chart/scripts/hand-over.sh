# Runs before Helm scales the StatefulSet $BROKERS to $COUNT pods. The brokers that it will remove hand over their replicas first.
set -eu

status=
for number in $(seq 0 $((COUNT - 1))); do
  export TIDINGS_URL="http://$BROKERS-$number.$BROKERS:8080"
  if status=$(tidings status --json); then break; fi
done
if [ -z "$status" ]; then
  # An upgrade that repairs a stopped cluster must be possible, unless it removes a broker.
  getent hosts "$BROKERS-$COUNT.$BROKERS" >/dev/null || exit 0
  echo "No remaining broker answers, so $BROKERS-$COUNT cannot hand over its replicas. Repair the cluster before you scale it down. No node was changed."
  exit 1
fi

# Brokers leave by their identity, because the status can also list an earlier broker of the same name.
# There is no --yes: if a broker that stays is down, and shards would lose a replica, the upgrade must fail.
printf '%s' "$status" | grep -oE "\"id\":\"[0-9a-f]+\",\"name\":\"$BROKERS-[0-9]+\",\"role\":\"broker\",\"state\":\"[a-z]+\"" |
  while IFS='"' read -r _ _ _ identity _ _ _ name _ _ _ _ _ _ _ state _; do
    [ "${name##*-}" -ge "$COUNT" ] || continue
    case "$state $status" in
      *"\"node\":\"$identity\""* | alive\ * | draining\ *)
        echo "$name hands over its replicas."
        tidings leave "$identity"
        ;;
    esac
  done
