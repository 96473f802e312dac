#!/bin/sh
# Installs or upgrades JACO from a release: the .deb, the .rpm, or else the tarball. Run it as root.
# Usage: sh install.sh <https URL or local folder of the release> [deb|rpm|tar]
set -eu
KEY='@KEY@'

fail() { echo "install.sh: $*" >&2; exit 1; }
fetch() {
    case $release in
        https://*) curl --fail --silent --show-error --location --proto =https --max-time 600 --max-filesize 256M \
            --output "$1" "$release/$1" ;;
        /*) cp "$release/$1" . ;;
        *) false ;;
    esac || fail "$release/$1 cannot be had; a release is an https:// URL or a folder"
}

# A key of minisign is 10 bytes of header and an Ed25519 key; a signature is the same header and the signature of a BLAKE2b digest.
# So openssl can check it, and nothing must be installed before the check.
is_signed() {
    { echo MCowBQYDK2VwAyEA | base64 -d && echo "$KEY" | base64 -d | tail -c +11; } >key.der
    sed -n 2p SHA256SUMS.minisig | base64 -d | tail -c +11 >signature
    openssl dgst -blake2b512 -binary SHA256SUMS >digest
    openssl pkeyutl -verify -pubin -keyform DER -inkey key.der -rawin -in digest -sigfile signature >/dev/null 2>&1
}

choose_format() {
    if [ -e /usr/local/bin/jacod ]; then echo tar
    elif command -v apt-get >/dev/null; then echo deb
    elif command -v dnf >/dev/null; then echo rpm
    else echo tar; fi
}

# Everything is in a function, so that a download of this script that breaks off runs nothing.
main() {
    case ${1:--} in -*) fail "usage: sh install.sh <URL or folder of the release> [deb|rpm|tar]" ;; esac
    [ "$(id -u)" = 0 ] || fail "run this as root"
    command -v openssl >/dev/null || fail "openssl 3 is needed to check the signature"
    release=${1%/} format=${2:-$(choose_format)} arch=$(uname -m)
    [ ! -d "$release" ] || release=$(realpath "$release")
    case $format-$arch in
        deb-x86_64) ending=_amd64.deb ;;
        deb-aarch64) ending=_arm64.deb ;;
        rpm-*) ending=.$arch.rpm ;;
        tar-*) ending=-linux-$arch.tar.gz ;;
        *) fail "there is no $format for $arch" ;;
    esac
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    cd "$work"

    fetch SHA256SUMS
    fetch SHA256SUMS.minisig
    is_signed || fail "SHA256SUMS is not signed with the key $KEY; nothing was installed"
    line=$(grep -e "$ending\$" SHA256SUMS) || fail "the release has no file that ends in $ending"
    file=${line##* }
    # An old release has a good signature for ever.
    offered=$(echo "$file" | grep -oE '[0-9]+\.[0-9]+\.[0-9]+') installed=$(jacod --version 2>/dev/null) || true
    printf '%s\n' "${installed:-0}" "$offered" | sort -CV || fail "$offered is older than the installed $installed; nothing was installed"
    echo "The signature is good. Installing $file"
    fetch "$file"
    echo "$line" | sha256sum --check --status || fail "$file does not have the signed digest; nothing was installed"

    case $format in
        deb)
            apt-get update -qq || echo "install.sh: going on with the package lists that this machine has" >&2
            # After an upgrade that went back, dpkg lists a newer version than the one that is installed.
            DEBIAN_FRONTEND=noninteractive apt-get install -y -q --reinstall --no-remove --allow-downgrades -o APT::Sandbox::User=root \
                -o Dpkg::Options::=--force-confold -o DPkg::Lock::Timeout=300 "./$file"
            ;;
        rpm) dnf install -y "./$file" ;;
        tar) tar -xzf "$file" --no-same-owner --strip-components 1 && sh ./install ;;
    esac
}

main "$@"
