# Takes a backup below $TO, through the first of $URLS that is ready.
set -eu

for url in $URLS; do
  if tidings status --ready --url "$url"; then
    exec tidings backup "${TO%/}/$(date -u +%Y-%m-%dT%H-%M-%SZ)" --url "$url"
  fi
done
echo "No broker is ready, so there is no new backup. See 'kubectl get pods' and the brokers' logs."
exit 1
