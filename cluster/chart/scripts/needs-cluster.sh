# Precedes the script of a Job that changes the running cluster. If all of $URLS wait for 'tidings init' or a restore, there is none, and
# the Job ends: Helm must return, so that the operator can take that step.
set -eu

all_wait() {
  for url in $URLS; do
    case $(tidings status --ready --url "$url" 2>&1) in *'tidings init'*) ;; *) return 1 ;; esac
  done
}

any_is_ready() {
  for url in $URLS; do
    if tidings status --ready --url "$url" >/dev/null 2>&1; then return; fi
  done
  return 1
}

deadline=$(($(date +%s) + 600))
until any_is_ready; do
  if all_wait; then
    echo "The brokers have no cluster yet, so there is nothing to change."
    exit 0
  fi
  [ "$(date +%s)" -lt $deadline ] || {
    echo "No broker became ready within 600 s. See 'kubectl get pods' and their logs. Remove the cause, then run 'helm upgrade'."
    exit 1
  }
  sleep 2
done
