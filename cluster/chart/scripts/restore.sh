# Runs in each broker's pod of a new installation. The first broker restores the backup, and the others copy its shards.
set -eu

case $POD in *-0) ;; *) exit 0 ;; esac
cd "$DATA"
if [ -f restored ]; then exit 0; fi
# The mark stays in an interrupted restore. Any other content makes the command fail.
if [ -e restoring ]; then
  for entry in *; do
    case $entry in restoring | lost+found) ;; *) rm -r "./$entry" ;; esac
  done
  rm -r restoring
fi
tidings restore --data "$DATA" "$@"
: >restored
