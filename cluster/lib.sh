# Functions that cluster/up and Tests/run share. Source this file; do not run it. It expects the repository's path in $root.

# The Debian packages that a build needs.
build_packages=(zlib1g-dev libssl-dev libnghttp2-dev libcurl4-openssl-dev libpq-dev pkg-config libmimalloc2.0)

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

# Installs the given Debian packages if they are missing.
need_packages() {
  command -v dpkg-query >/dev/null || return 0 # Not Debian: assume that the tools are installed.
  local missing=() package
  for package in "$@"; do
    [[ "$(dpkg-query -W -f '${Status}' "$package" 2>/dev/null)" == *" installed" ]] || missing+=("$package")
  done
  ((${#missing[@]} == 0)) && return 0

  local as_root=()
  if ((EUID != 0)); then
    sudo -n true 2>/dev/null || fail "packages are missing; install them as root: apt-get install ${missing[*]}"
    as_root=(sudo -n)
  fi
  printf 'Installing packages: %s\n' "${missing[*]}"
  local log="$root/.build/packages.log"
  mkdir -p "$root/.build"
  if ! "${as_root[@]}" apt-get update >"$log" 2>&1 ||
    ! "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "${missing[@]}" >>"$log" 2>&1; then
    tail -n 5 "$log" >&2
    fail "cannot install ${missing[*]}; the full output of apt-get is in .build/packages.log"
  fi
}

# Runs the Swift package manager. All files that it writes stay in the repository's .build folder.
package() {
  local command="$1"
  shift
  command -v swift >/dev/null || fail "'swift' is not on the PATH; install Swift 6.3 from swift.org/install"
  # Each compiler run leaves an empty folder among the temporary files. Those older than an hour are no longer in use.
  local temporary="$root/.build/tmp"
  mkdir -p "$temporary"
  find "$temporary" -ignore_readdir_race -maxdepth 1 -name 'TemporaryDirectory.*' -mmin +60 -exec rm -rf {} +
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
