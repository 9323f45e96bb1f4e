# Sourced by the commands beside it: finds or makes the project's own Python, then becomes it.
#
#   launch run|dev|docs ARGUMENTS...     with the packages for a cluster, the tests or the manual
#
# The usual way through is the first test below: two files compared by age and one line read, no
# process started, no network. Everything else is bin/bootstrap.py, which any Python can start.

launch() {
    kind=$1
    shift
    stamp=$root/.venv/.raftcache-$kind
    made_for=
    if [ "$stamp" -nt "$root/pyproject.toml" ] && [ "$stamp" -nt "$root/bin/constraints.txt" ] &&
        [ "$stamp" -nt "$root/bin/bootstrap.py" ]; then
        read -r made_for <"$stamp" || :
    fi
    # The first line of the stamp is the folder it was made in: a moved copy is adapted.
    if [ "$made_for" != "$root" ] || [ ! -x "$root/.venv/bin/python" ]; then
        case $(uname -s) in
            Linux | Darwin) ;;
            *)
                echo "$command: this needs Linux or macOS; on Windows, use WSL or the container (docs/start/install.md)." >&2
                exit 69
                ;;
        esac
        python=$(find_python) || exit $?
        # -X utf8: the folder's name is written to files, whatever the locale is.
        "$python" -I -X utf8 "$root/bin/bootstrap.py" "$kind" "$command" "$@" || exit $?
    fi
    # -I: neither the folder you stand in nor your PYTHONPATH can put another module in our way.
    # -S and start.py: nor does a Ctrl-C meet half an import, and show a traceback.
    exec "$root/.venv/bin/python" -I -S "$root/bin/start.py" "$@"
}

# Print the first Python that has all wheels, or else the first that is new enough. Each candidate
# is run, not just found: a pyenv shim can be on the PATH and still start nothing. RAFTCACHE_PYTHON
# is one path, spaces included, or several names with spaces between them.
find_python() {
    seen=
    fallback=
    candidates=${RAFTCACHE_PYTHON:-python3 python3.15 python3.14 python3.13 python3.12 python3.11 python python3.16}
    set -f # a * in a name is no pattern
    # shellcheck disable=SC2086 # split into words on purpose
    set -- $candidates
    [ $# -eq 1 ] || set -- "$candidates" "$@"
    for candidate; do
        version=$("$candidate" -I -c 'import sys; print("%d.%d.%d" % sys.version_info[:3]); sys.exit(sys.version_info < (3, 11))' 2>/dev/null)
        if [ $? -eq 0 ] && [ -n "$version" ]; then
            if can_install_all_wheels "$candidate"; then
                echo "$candidate"
                return 0
            fi
            fallback=${fallback:-$candidate}
        fi
        [ -z "$version" ] || seen="${seen:+$seen, }$candidate is $version"
    done
    if [ -n "$fallback" ]; then
        echo "$fallback"
        return 0
    fi
    if command -v pyenv >/dev/null 2>&1; then
        cure="pyenv install 3.12 && pyenv global 3.12"
    elif command -v brew >/dev/null 2>&1; then
        cure="brew install python@3.12"
    elif command -v apt-get >/dev/null 2>&1; then
        cure="sudo apt-get install python3 python3-venv"
    elif command -v dnf >/dev/null 2>&1; then
        cure="sudo dnf install python3.12"
    elif command -v uv >/dev/null 2>&1; then
        cure="uv python install 3.12"
    else
        cure="install it from python.org"
    fi
    if [ -z "$seen" ]; then
        seen="no Python found on the PATH"
        [ -z "${RAFTCACHE_PYTHON:-}" ] || seen="RAFTCACHE_PYTHON=$RAFTCACHE_PYTHON starts none"
    fi
    echo "$command: this needs Python 3.11 or newer ($seen)." >&2
    echo "  Get one:  $cure" >&2
    echo "  or name one you have:  RAFTCACHE_PYTHON=/path/to/python3.12 $command" >&2
    return 69
}

# lupa has no wheels for newer versions, and few for free-threaded builds. Debian ships its Python
# without pip and ensurepip.
can_install_all_wheels() {
    "$1" -I -c '
import sys
from importlib.util import find_spec
has_wheels = sys.version_info[:2] <= (3, 15) and "t" not in sys.abiflags
has_pip = find_spec("pip") or find_spec("ensurepip")
sys.exit(0 if has_wheels and has_pip else 1)
' >/dev/null 2>&1
}
