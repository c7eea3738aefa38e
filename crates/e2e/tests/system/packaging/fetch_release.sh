#!/bin/sh
# Unpacks the C library of a release of Debian, and what it loads to look up names: fetch_release.sh RELEASE FOLDER
# Ends with 3 if the archive does not have this release any more.
set -eu
release=$1 folder=$2
[ ! -e "$folder/complete" ] || exit 0
rm -rf "$folder"
mkdir -p "$folder/lists/partial" "$folder/cache/archives/partial" "$folder/root"

# From where this host has its own packages.
. /etc/os-release
archive=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' "Release: $VERSION_CODENAME" | head -n 1)
keys=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keys] $archive $release main" >"$folder/sources.list"
: >"$folder/status"

of_release() {
    apt-get -qq -o Dir::Etc::SourceList="$folder/sources.list" -o Dir::Etc::SourceParts=/dev/null \
        -o Dir::State::Lists="$folder/lists" -o Dir::State::Status="$folder/status" -o Dir::Cache="$folder/cache" \
        -o Acquire::Languages=none -o APT::Sandbox::User=root "$@"
}
of_release update 2>"$folder/errors" || {
    cat "$folder/errors"
    ! grep -q 'does not have a Release file' "$folder/errors" || exit 3
    exit 1
}
cd "$folder/cache"
of_release download libc6 libcap2 libnss-mdns libnss-myhostname libnss-resolve
for package in *.deb; do
    dpkg-deb --extract "$package" "$folder/root"
done

# Newer releases have these only below usr.
for name in lib lib64; do
    [ -e "$folder/root/$name" ] || ln -s "usr/$name" "$folder/root/$name"
done
rm -r "$folder/lists" "$folder/cache"
touch "$folder/complete"
