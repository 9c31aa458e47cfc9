# Makes the settings of the cluster equal to $SETTINGS, through the first of $URLS that is ready. It runs twice, as $STAGE says.
# 'before' Helm changes anything, it applies all that it can, so that a refusal stops the upgrade, and fewer replicas let brokers leave.
# 'after' that, it applies the rest: more replicas, which may need the new brokers, or everything if the cluster was not running.
set -eu

patience=600 # seconds for the brokers to start
attempts=5

number() { printf '%s' "$2" | grep -oE "\"$1\":\"?[0-9]+" | grep -oE '[0-9]+'; } # FIELD JSON

find_broker() {
  for TIDINGS_URL in $URLS; do
    export TIDINGS_URL
    if current=$(tidings status --ready 2>&1) && current=$(tidings settings --json 2>&1); then return; fi
  done
  return 1
}

adds_replicas() { [ "$replicas" -gt "$(number replicas "$current")" ]; }

has_enough_brokers() { ! adds_replicas || [ "$(tidings status --json | grep -o '"role":"broker","state":"alive"' | grep -c .)" -ge "$replicas" ]; }

apply() { # JSON
  # Helm keeps values for later upgrades. So a consent names one change: from this version to these settings.
  code=v$(number version "$current")-$DIGEST consent='' result=0
  [ "$CONFIRMED" != "$code" ] || consent=--yes
  output=$(printf '%s' "$1" | tidings settings apply - $consent 2>&1) || result=$?
  case $result:$output in
    1:*--yes*)
      printf '%s\n' "$output" | grep -v -e --yes || true
      echo "These settings delete messages or replicas. To accept that, run 'helm upgrade' with them and --set confirmDeletion=$code."
      exit 1
      ;;
  esac
  printf '%s\n' "$output"
  return $result
}

# Whether that is why the last `apply` has failed.
lacks_majority() { printf '%s' "$output" | grep -q 'no majority'; }

replicas=$(number replicas "$SETTINGS")

if [ "$STAGE" = before ]; then
  if ! find_broker; then
    # An upgrade that repairs a stopped cluster, or changes the secret for tokens, must be possible.
    printf '%s\n' "$current" "No broker shows its settings, so they are applied after the upgrade."
    exit 0
  fi
  if adds_replicas; then
    field="\"replicas\":\"$replicas\""
    SETTINGS="${SETTINGS%%"$field"*}\"replicas\":$(number replicas "$current")${SETTINGS#*"$field"}"
  fi
  apply "$SETTINGS" && exit 0
  if lacks_majority; then
    echo "The upgrade may repair the cluster, so the settings are applied after it."
    exit 0
  fi
  echo "The cluster has not accepted the settings, so the upgrade stops. No node was changed."
  exit 1
fi

deadline=$(($(date +%s) + patience))
while [ $attempts -gt 0 ] && [ "$(date +%s)" -lt $deadline ]; do
  if find_broker && has_enough_brokers; then
    # Without --wait, brokers restart at the same time, so an attempt can fail.
    apply "$SETTINGS" && exit 0
    lacks_majority || attempts=$((attempts - 1))
  fi
  sleep 3
done
[ $attempts = 0 ] || echo "Too few brokers became ready within $patience s. See 'kubectl get pods' and their logs."
echo "Helm has changed the nodes, but not all settings are applied. Remove the cause, then run 'helm upgrade'."
exit 1
