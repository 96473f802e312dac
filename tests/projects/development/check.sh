touch debug.log
apply
inside app 'test ! -e /app/debug.log && test ! -e /app/.git'
applies index.js app /app/index.js app /app/node_modules/left-pad
refuses 'without a name' jaco volume move development/. "$(printf 'host%s\n' 1 2 | grep -vm1 "$(replicas app host)")"
