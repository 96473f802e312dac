refuses './app.db: it does not exist' apply
touch app.db
apply
applies app.toml app /app.toml app /app.db
refuses 'keeps data in a project file' jaco stop sqlite
