touch debug.log
apply
inside app 'test ! -e /app/debug.log && test ! -e /app/.git'
applies index.js app /app/index.js app /app/node_modules/left-pad
# The anonymous volume goes with the named one.
target=$(printf 'host%s\n' 1 2 | grep -vm1 "$(replicas app host)")
jaco volume move development/. "$target"
soon says "$target" replicas app host
soon says precious inside app 'cat /app/node_modules/left-pad'
