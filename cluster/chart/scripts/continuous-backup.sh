# Runs the continuous backup with the given arguments. Without access control, there is no token.
set -eu

if [ -e "$TOKEN_FILE" ]; then
  TIDINGS_TOKEN=$(cat "$TOKEN_FILE")
  export TIDINGS_TOKEN
fi
exec tidings backup --continuous "$@"
