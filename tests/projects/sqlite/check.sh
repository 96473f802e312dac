refuses './app.db: no such file or directory' apply
touch app.db
apply
applies app.toml app /app.toml app /app.db
jaco stop sqlite --wait
jaco start sqlite --wait
says precious inside app 'cat /app.db'
