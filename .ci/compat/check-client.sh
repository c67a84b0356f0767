#!/bin/sh
# Compiles proto-api/ and client-api/ with this checkout's crates. kit.py runs the resulting debug/client-api against a broker.
# Builds where CARGO_TARGET_DIR says, or in the checkout's target folder. Exit status 0 or 1.
set -u
[ $# -eq 0 ] || { sed -n 2,3p "$0" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
checkout=$(cd "$here/../.." && pwd)
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$checkout/target}"
# Copies the crate $1 to the target folder, and enters the copy.
enter() {
    crate="$CARGO_TARGET_DIR/$1"
    rm -rf "$crate" && mkdir -p "$crate" && cp -r "$here/$1/." "$crate/" || exit 1
    sed "s|LOGD_CHECKOUT|$checkout|" "$here/$1/Cargo.toml" > "$crate/Cargo.toml"
    cp "$checkout/Cargo.lock" "$crate/"     # the versions that the checkout is built with
    # With the checkout's profile, too, what is built for its tests need not be built again.
    awk '/^\[/ { dev = /^\[profile\.dev/ } dev' "$checkout/Cargo.toml" >> "$crate/Cargo.toml"
    cd "$crate" || exit 1
}
failed=0
enter proto-api
if cargo check --quiet; then
    echo "ok   programs that use logd-proto compile"
else
    echo "FAIL a program that compiled with logd-proto no longer does (proto-api/)"
    failed=1
fi
enter client-api
if cargo build --quiet --no-default-features; then
    echo "ok   programs compile"
else
    echo "FAIL a program that compiled with logd-client no longer does"
    exit 1
fi
if cargo build --quiet; then
    echo "ok   programs that name every field and variant compile"
else
    echo "FAIL an addition breaks programs that name every field and variant (client-api/src/exact.rs)"
    failed=1
fi
exit $failed
