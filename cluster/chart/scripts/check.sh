# Runs before Helm changes anything, with the image, the Secrets and the options of the new nodes. Its arguments are those options.
set -eu

for entry in $SECRETS; do
  name=${entry%%=*} file=${entry#*=}
  [ -e "$file" ] || {
    echo "The Secret '$name' does not exist in this namespace, or has no key '${file##*/}'. Create it, then run Helm again. Nothing was changed."
    exit 1
  }
done
report=$(tidings check-config "$@" 2>&1 >/dev/null) || {
  # Kubernetes gives a Secret to the pod's group, so the warning about its permissions would mislead.
  printf '%s\n' "$report" | grep -v -e 'other users can read' -e 'hint: chmod 600'
  echo "The ${TIDINGS_ROLE}s cannot start with these values and Secrets. Correct them, then run Helm again. Nothing was changed."
  exit 1
}
