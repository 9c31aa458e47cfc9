# Writes the token of the continuous backup to $TOKEN_FILE. It must last as long as the pod, because this runs only once.
set -eu

tidings token --secret-file "$TOKEN_SECRET" --user backup --backup --expires 3650d \
  ${ISSUER:+--issuer "$ISSUER"} ${AUDIENCE:+--audience "$AUDIENCE"} >"$TOKEN_FILE"
