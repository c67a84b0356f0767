#!/bin/sh
# Compiles proto-api/ and client-api/ with this checkout's crates. kit.py runs the resulting debug/client-api against a broker.
# Builds where CARGO_TARGET_DIR says, or in the checkout's target folder. Exit status 0 or 1.
# --all also checks proto-api/ without the features that the workspace enables in logd-proto's dependencies.
set -u
case "$*" in
    "") proto_check=tree ;; # fails if a released feature is gone
    --all) proto_check=check ;;
    *) sed -n 2,4p "$0" >&2; exit 2 ;;
esac
here=$(cd "$(dirname "$0")" && pwd)
checkout=$(cd "$here/../.." && pwd)
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$checkout/target}"
# Copies the crate $1 to the target folder, and enters the copy.
enter() {
    crate="$CARGO_TARGET_DIR/$1"
    rm -rf "$crate" && mkdir -p "$crate" && cp -r "$here/$1/." "$crate/" || exit 1
    sed "s|LOGD_CHECKOUT|$checkout|" "$here/$1/Cargo.toml" > "$crate/Cargo.toml"
    cp "$checkout/Cargo.lock" "$crate/"     # the versions that the checkout is built with
    cd "$crate" || exit 1
}
failed=0
python3 "$here/link_programs.py" "$CARGO_TARGET_DIR/debug" || failed=1
# The workspace enables every feature, which would hide an item that has moved behind one. A type check finds that.
export CARGO_PROFILE_DEV_DEBUG=false
enter proto-api
if cargo $proto_check --quiet >/dev/null; then
    echo "ok   logd-proto has its released features"
else
    echo "FAIL a program that compiled with logd-proto no longer does (proto-api/)"
    failed=1
fi
enter client-api
if cargo check --quiet --no-default-features; then
    echo "ok   programs compile"
else
    echo "FAIL a program that compiled with logd-client no longer does"
    exit 1
fi
if cargo check --quiet; then
    echo "ok   programs that name every field and variant compile"
else
    echo "FAIL an addition breaks programs that name every field and variant (client-api/src/exact.rs)"
    failed=1
fi
exit $failed
