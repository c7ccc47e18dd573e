# shellcheck shell=bash
# What the scripts that build and publish a release need to know about the source. Call these
# functions in the top directory of the repository.

# Prints the version in Cargo.toml.
source_version() {
    sed -n '/^version = "/{s///;s/".*//p;q}' Cargo.toml
}

# check_tag TAG: fails with a message unless TAG is the tag for the version in Cargo.toml.
check_tag() {
    local version
    version=$(source_version)
    [[ $1 != "v$version" ]] || return 0
    printf '%s: Cargo.toml has version %s, so the tag must be v%s, not "%s"\n' \
        "${0##*/}" "$version" "$version" "$1" >&2
    return 1
}

# Prints the time to record in the packages, so that the same sources give the same package.
source_date() {
    printf '%s\n' "${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}"
}

# Prints the user of Git as NAME <ADDRESS>. Fails if Git lacks the name or the address.
git_user() {
    local name address
    name=$(git config user.name 2>/dev/null) && address=$(git config user.email) &&
        printf '%s <%s>\n' "$name" "$address"
}
