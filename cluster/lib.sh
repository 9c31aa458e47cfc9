# Functions that cluster/up and Tests/run share. Source this file; do not run it. It expects the repository's path in $root.
# shellcheck shell=bash
: "${root:?}"

# The Debian packages that a build needs.
# shellcheck disable=SC2034 # The scripts use it.
build_packages=(libisal-dev zlib1g-dev libssl-dev libnghttp2-dev libcurl4-openssl-dev libpq-dev pkg-config libmimalloc2.0)

# Chooses one of the builds of Package.swift. Each has its own folder, so that switching between them compiles nothing.
choose_build() { # quick | checked | release
  export TIDINGS_BUILD="$1"
  if [[ "$1" == release ]]; then scratch="$root/.build"; else scratch="$root/.build/$1"; fi
}
choose_build "${TIDINGS_BUILD:-release}"

# Prints an error and exits.
fail() {
  printf '%s: %s\n' "${0##*/}" "$*" >&2
  exit 1
}

# Prints those of the given Debian packages that are not installed. On other systems, it assumes that all are.
missing_packages() {
  command -v dpkg-query >/dev/null || return 0
  local package states
  # It fails if it does not know one of them, but still reports the others.
  states="$(dpkg-query -W -f '[${Package} ${db:Status-Status}]' "$@" 2>/dev/null || true)"
  for package in "$@"; do
    [[ $states == *"[$package installed]"* ]] || printf '%s\n' "$package"
  done
}

# Fails unless this user can install the given packages, or they are there already.
need_right_to_install() {
  local missing
  mapfile -t missing < <(missing_packages "$@")
  ((${#missing[@]} == 0 || EUID == 0)) || sudo -n true 2>/dev/null ||
    fail "packages are missing; install them as root: apt-get install --no-install-recommends ${missing[*]}"
}

# Names and installs the given Debian packages if they are missing. No service is started, now or at the next boot.
need_packages() {
  local missing
  mapfile -t missing < <(missing_packages "$@")
  ((${#missing[@]})) || return 0
  need_right_to_install "${missing[@]}"
  local as_root=()
  ((EUID == 0)) || as_root=(sudo -n)
  printf 'Installing packages: %s\n' "${missing[*]}"

  # Packages enable and start their services with these programs, so they get some that do nothing. Debian's own way, a file
  # policy-rc.d, would leave the services enabled, and would block those of other packages too if this script were killed.
  local log="$root/.build/packages.log" inert="$root/.build/no-services" program
  mkdir -p "$inert"
  for program in deb-systemd-helper deb-systemd-invoke invoke-rc.d update-rc.d; do ln -sf /bin/true "$inert/$program"; done
  if ! "${as_root[@]}" apt-get update >"$log" 2>&1 ||
    ! "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      -o "DPkg::Path=$inert:/usr/sbin:/usr/bin:/sbin:/bin" "${missing[@]}" >>"$log" 2>&1; then
    tail -n 5 "$log" >&2
    fail "cannot install ${missing[*]}; the full output of apt-get is in .build/packages.log"
  fi
}

# Fails unless a compiler that is new enough is on the PATH.
need_swift() {
  local advice="install Swift 6.3 or later from swift.org/install" said
  command -v swift >/dev/null || fail "'swift' is not on the PATH; $advice"
  said="$(swift --version 2>&1)" || fail "'swift --version' fails (${said%%$'\n'*}); $advice"
  [[ $said =~ Swift\ version\ ([0-9]+)\.([0-9]+) ]] || fail "'swift --version' names no version; $advice"
  ((BASH_REMATCH[1] * 100 + BASH_REMATCH[2] >= 603)) || fail "Swift ${BASH_REMATCH[1]}.${BASH_REMATCH[2]} is too old; $advice"
}

# Fails if the disk is full, or was during the build that wrote this log. The compiler would bury that under other errors.
need_disk_space() { # [LOG]
  local free_megabytes
  free_megabytes="$(df --output=avail --block-size=1M "$root" | tail -n 1)"
  if ((free_megabytes < 20)) || grep -qs 'No space left on device' "${1:-/dev/null}"; then
    fail "the disk of $root is full. Free about 1 GB and start again; what is compiled already is kept"
  fi
}

# Runs the Swift package manager. All files that it writes stay in the repository's .build folder.
package() {
  local command="$1"
  shift
  need_swift
  # Each compiler run leaves an empty folder among the temporary files. Those older than an hour are no longer in use.
  # Another build may remove some at the same moment, which would make find fail, even with -ignore_readdir_race.
  local temporary="$root/.build/tmp" folder
  mkdir -p "$temporary"
  touch --date '1 hour ago' "$temporary/an-hour-ago"
  for folder in "$temporary"/TemporaryDirectory.*; do
    if [[ $folder -ot $temporary/an-hour-ago ]]; then printf '%s\0' "$folder"; fi
  done | xargs --null rm -rf
  # The compiler is a fifth faster with this allocator, and gains a little more from large pages.
  local allocator
  allocator="$(compgen -G '/usr/lib/*/libmimalloc.so.2' | head -n 1 || true)"
  LD_PRELOAD="$allocator" MIMALLOC_LARGE_OS_PAGES=1 TMPDIR="$temporary" swift "$command" --package-path "$root" --scratch-path "$scratch" \
    --cache-path "$root/.build/cache" --config-path "$root/.build/configuration" --security-path "$root/.build/security" \
    --explicit-target-dependency-import-check error "$@"
}

# Builds optimised code in $scratch/release. Debug information would only make that slower.
build_optimised() {
  package build -c release -debug-info-format none "$@"
}
