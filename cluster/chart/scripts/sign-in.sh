# Precedes the script of a Job. With access control, it signs the Job in as an administrator, whose name is $0.
set -eu

if [ -n "${TOKEN_SECRET:-}" ]; then
  TIDINGS_TOKEN=$(tidings token --secret-file "$TOKEN_SECRET" --user "$0" --admin --expires 6h \
    ${ISSUER:+--issuer "$ISSUER"} ${AUDIENCE:+--audience "$AUDIENCE"})
  export TIDINGS_TOKEN
fi
