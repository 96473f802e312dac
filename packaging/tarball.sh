# The tarball's own script: `./install` installs or upgrades, and `./install remove` removes.
cd "$(dirname "$0")"
files=$(find bin lib share -type f)

if [ "${1:-}" = remove ]; then
    before_remove
    for file in $files; do rm -f "$prefix/$file"; done
    after_remove
    after_purge
    exit
fi

for program in dockerd curl systemctl; do
    command -v $program >/dev/null || echo "Warning: JACO needs $program, which is not installed." >&2
done
# All files are copied before the first is replaced, so that a full disk changes nothing.
trap 'for file in $files; do rm -f "$prefix/$file.new"; done' EXIT
for file in $files; do install -D -m "$([ -x "$file" ] && echo 755 || echo 644)" "$file" "$prefix/$file.new"; done
sync -f "$prefix/bin"
before_install
for file in $files; do mv "$prefix/$file.new" "$prefix/$file"; done
[ -e /etc/jaco/jacod.yaml ] || install -D -m 644 share/jaco/jacod.yaml /etc/jaco/jacod.yaml
after_install
