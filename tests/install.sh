#!/bin/sh
# Installs the programs and packages that only some tests need. See --help.
set -eu
cd "$(dirname "$0")/.."
PARTS="system python node django kubernetes freethreading newestpython"
TOOLS=$PWD/.venv/tools # tests/support/programs.py
ATTEMPTS=3

usage() {
    cat <<EOF
usage: tests/install.sh [PART...]

Installs what some tests need; without arguments, all parts:

  system          Debian's Redis, HAProxy, Prometheus, Chromium, Sidekiq and others; uses sudo
  python          Playwright, schemathesis, pyright and validators of deployment files, in .venv
  node            the npm packages of the tests in JavaScript, in .venv; needs npm
  django          Django's own tests, in .venv
  kubernetes      the control plane of Kubernetes from conda-forge, in .venv; needs micromamba
  freethreading   a Python without the GIL from conda-forge, in .venv; needs micromamba
  newestpython    the newest Python from conda-forge, in .venv; needs micromamba and a C compiler

Each part is tried $ATTEMPTS times. If it still fails, the script ends with exit code 1.
EOF
}

install_system() {
    packages=
    # program:package
    for pair in chromium:chromium chromium-headless-shell:chromium-headless-shell fish:fish \
        haproxy:haproxy ip:iproute2 nutcracker:nutcracker openssl:openssl promtool:prometheus \
        redis-server:redis-server sidekiq:ruby-sidekiq strace:strace systemd-analyze:systemd \
        systemd-nspawn:systemd-container zsh:zsh bindfs:bindfs curl:curl; do
        PATH=$PATH:/usr/sbin command -v "${pair%:*}" >/dev/null || packages="$packages ${pair#*:}"
    done
    [ -n "$packages" ] || return 0
    need apt-get "install these packages in another way:$packages"
    sudo=
    [ "$(id -u)" = 0 ] || sudo=sudo
    # shellcheck disable=SC2086 # split into words on purpose
    $sudo apt-get update -qq && $sudo env DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -qq --no-install-recommends $packages >/dev/null
}

install_python() {
    pip install -c bin/constraints.txt \
        check-jsonschema kubernetes-validate playwright 'pyright[nodejs]' schemathesis
}

install_node() {
    cmp -s tests/package.json "$TOOLS/node/package.json" && return
    need npm "install Node.js"
    # The scripts of the packages would only compile what they already contain as a binary.
    cp tests/package.json "$new" &&
        timeout 300 npm install --prefix "$new" --ignore-scripts --no-audit --no-fund \
            --no-package-lock --loglevel=error && keep node
}

install_django() {
    version=$(sed -n 's/^django==//p' bin/constraints.txt)
    [ -d "$TOOLS/django/django-$version/tests" ] && return
    pip download --no-deps --no-binary django -d "$new" "django==$version" &&
        tar -xf "$new"/*.tar.gz -C "$new" && keep django
}

install_kubernetes() {
    [ -e "$TOOLS/kubernetes/complete" ] && return
    need micromamba "see https://mamba.readthedocs.io"
    rm -rf "$TOOLS/kubernetes" &&
        micromamba create --quiet --yes --prefix "$TOOLS/kubernetes" --channel conda-forge \
            kubernetes-server=1.34 kubernetes-client=1.34 etcd &&
        touch "$TOOLS/kubernetes/complete"
}

install_freethreading() {
    conda_python python-freethreading=3.14 \
        hypothesis msgspec psutil pytest pytest-timeout pyyaml pyzmq sortedcontainers
}

# Packages that have no wheel for it yet are compiled, and these variables shorten that. Such
# unoptimized builds must not enter the cache of pip.
install_newestpython() (
    export CFLAGS="-O0 -g0" LUPA_NO_LUAJIT=true PYYAML_FORCE_LIBYAML=0 PIP_NO_CACHE_DIR=1
    conda_python python \
        aiohttp lupa msgspec prometheus-client psutil pyyaml pyzmq sortedcontainers supervisor
)

# Install the Python $1 from conda-forge, and the other arguments from PyPI. It gets a pip of its
# own, because an older pip may select the wrong wheels.
conda_python() {
    prefix=$TOOLS/$part
    interpreter=$1
    shift
    cmp -s bin/constraints.txt "$prefix/complete" && return
    need micromamba "see https://mamba.readthedocs.io"
    rm -rf "$prefix" &&
        micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge \
            "$interpreter" pip &&
        "$prefix/bin/python" -m pip --quiet --disable-pip-version-check install \
            -c bin/constraints.txt "$@" &&
        cp bin/constraints.txt "$prefix/complete"
}

pip() {
    python3 -m pip --python .venv/bin/python --quiet --disable-pip-version-check "$@"
}

# Give the folder $new its name. So an interrupted installation never looks complete.
keep() {
    rm -rf "${TOOLS:?}/$1" && mv "$new" "$TOOLS/$1"
}

need() {
    command -v "$1" >/dev/null || fail "the part '$part' needs $1: $2"
}

fail() {
    echo "tests/install.sh: $1" >&2
    exit 1
}

# `set -e` has no effect in what this runs, so those functions join their steps with &&.
retry() {
    attempt=1
    until "$@"; do
        [ $attempt -lt $ATTEMPTS ] || fail "'$part' could not be installed; the reason is above"
        echo "tests/install.sh: '$part' failed; trying again" >&2
        sleep $((attempt * ${RAFTCACHE_TEST_RETRY_SECONDS:-5}))
        attempt=$((attempt + 1))
    done
}

install_part() {
    new=$TOOLS/new
    rm -rf "$new" && mkdir -p "$new" && "install_$part"
}

for part; do
    case " $PARTS " in
        *" $part "*) ;;
        *)
            case $part in -h | --help) usage && exit ;; esac
            echo "tests/install.sh: there is no part '$part'; the parts are: $PARTS" >&2
            exit 2
            ;;
    esac
done
part=.venv
retry bin/test --version >/dev/null # creates it
for part in ${*:-$PARTS}; do
    echo "tests/install.sh: $part"
    retry install_part
done
# Some tests start programs that can't write bytecode. Like pip, ignore files that do not compile.
.venv/bin/python -W ignore -m compileall -qq .venv/lib || true
