# shellcheck shell=bash
# Takes commands and files out of the pages of the manual. A block is named by words that only it has on its page.
# tests/tests/policy/guides.rs checks that every block of commands is named.
repository=$(dirname "${BASH_SOURCE[0]}")/../..

# page FILE: the page that the following calls read.
page() { page=$repository/$1; }

# block WORDS [OLD NEW]…: prints the block that has these words, with the lab's values in place of the page's examples.
block() {
    local text
    text=$(WORDS=$1 awk '
        /^ *```/ && inside { inside = 0; if (index(text, ENVIRON["WORDS"])) { found++; printf "%s", text }; next }
        /^ *```/ { inside = 1; indent = index($0, "`"); text = ""; next }
        inside { text = text substr($0, indent) "\n" }
        END { exit found != 1 }' "$page") || { echo "$page has no block, or several, with: $1" >&2; return 1; }
    shift
    while (($#)); do
        [[ $text == *"$1"* ]] || { echo "a block of $page lacks: $1" >&2; return 1; }
        text=${text//"$1"/"$2"}
        shift 2
    done
    printf '%s\n' "$text"
}
