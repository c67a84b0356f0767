# Sourced by the installers. Stages run concurrently, so everything here takes a lock.
set -euo pipefail
shopt -s inherit_errexit
HERE=$(cd "$(dirname "$0")" && pwd)
CACHE=${LOGD_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/logd-ci}
mkdir -p "$CACHE"

# A cache key for the contents of some files.
key_of() { cat "$@" | sha256sum | cut -c1-12; }

# A registry that fails once should not fail CI; one that is down should.
with_retries() { local try; for try in 1 2 3; do "$@" && return 0; echo "attempt $try of 3 failed: $*" >&2; sleep $((try * 3)); done; return 1; }

# with_lock FILE COMMAND ..: the command does not inherit the lock, so a daemon that it starts cannot keep it.
with_lock() { { flock -w 3600 9 || return; "${@:2}" 9>&-; } 9>"$1"; }

# install_once DIR COMMAND ..: unless DIR is complete, empties it and runs the command. Prints DIR.
install_once() {
  mkdir -p "$(dirname "$1")"
  with_lock "$1.lock" install_if_missing "$@" >&2
  echo "$1"
}
install_if_missing() {
  [ ! -f "$1/complete" ] || return 0
  rm -rf "$1"; mkdir "$1"
  "${@:2}"
  touch "$1/complete"
}

as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi; }
apt_get() { with_lock "$CACHE/apt.lock" as_root env DEBIAN_FRONTEND=noninteractive apt-get -q "$@"; }

# unpack_debian PACKAGE DIR: for a package that would start a service if it were installed.
unpack_debian() (
  download() { with_lock "$CACHE/apt.lock" apt-get download -q "$1" || { apt_get update; false; }; }
  mkdir -p "$2"; cd "$2"
  with_retries download "$1"
  dpkg-deb -x "$1"_*.deb .
  rm "$1"_*.deb
)

# pip_install DIR ARGUMENT ..: for PYTHONPATH, beside the venv of .ci/install.
pip_install() { with_retries python3 -m pip install -q --disable-pip-version-check --root-user-action ignore --no-deps --upgrade --target "$@"; }

# conda_install DIR PACKAGE ..
conda_install() {
  command -v micromamba >/dev/null || { echo "micromamba is missing: it installs ${*:2} from conda-forge"; exit 1; }
  create() { rm -rf "$1" && with_lock "$CACHE/conda.lock" micromamba create -y -q --override-channels -c conda-forge -p "$@"; }
  with_retries create "$@"
}

# maven_install DIR POM [OPTION ..]: Maven's local repository is not safe for concurrent downloads.
maven_install() {
  with_retries with_lock "$CACHE/maven.lock" mvn -B -q -f "$2" dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory="$1" "${@:3}"
}

# npm_install DIR SOURCE: the packages of SOURCE/package-lock.json.
npm_install() {
  mkdir -p "$1"; cp "$2"/package{,-lock}.json "$1"
  with_retries npm ci --prefix "$1" --no-fund --no-audit --ignore-scripts --loglevel=error
}
