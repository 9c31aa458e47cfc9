# Splits until the cluster has $COUNT shards, through one of $URLS. If it has that many or more, nothing changes.
set -eu

patience=600 # seconds for restarts, copies and other splits to end

split() { tidings shards split --url "$url" --to "$COUNT" ${TOGETHER:+--together "$TOGETHER"} "$@" 2>&1; }

deadline=$(($(date +%s) + patience))
while [ "$(date +%s)" -lt $deadline ]; do
  for url in $URLS; do
    result=0
    output=$(split --dry-run) || result=$?
    case $result:$output in
      0:*'this deletes'*)
        printf '%s\n' "$output" "A value of the chart does not delete messages. Raise the retention, or run 'tidings shards split' yourself."
        break 2
        ;;
      0:*) output=$(split --yes) || result=$? ;;
    esac
    printf '%s\n' "$output"
    case $result:$output in
      0:* | *'only a restore can merge'*) exit 0 ;;
      2:* | *'HTTP 400'* | *'HTTP 507'*) break 2 ;;
    esac
  done
  sleep 3
done
echo "Helm has changed the nodes and the settings, but the split is not done. Remove the cause, then run 'helm upgrade'."
exit 1
