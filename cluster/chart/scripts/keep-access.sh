# Runs before a rollback or an unconfirmed upgrade to a revision without access control. It stops that if one of $URLS has access control now.
set -eu

for url in $URLS; do
  case $(tidings settings --url "$url" 2>&1) in
    *'HTTP 401'*)
      echo "The cluster has access control, and this revision has none. Nothing was changed."
      echo "To let everybody read and change everything, run 'helm upgrade' with --set access.enabled=false,access.confirmOpening=true."
      exit 1
      ;;
  esac
done
