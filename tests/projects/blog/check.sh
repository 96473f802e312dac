says './certs does not exist' jaco apply --dry-run
says 'Warning: ./certs' jaco validate
mkdir certs; echo certs >.gitignore; echo key >certs/key; chown 70:71 certs/key; chmod 640 certs/key
says 'seeded volume*add `:ro`' apply
says '70:71 640' inside proxy 'stat -c "%u:%g %a" /certs/key'
says completed replicas migrate state
says 'No changes' jaco apply --dry-run

inside app 'test -e /tmp/started && echo mine >/themes/dark.css && echo mine >/etc/settings.json'
echo new | tee themes/dark.css themes/light.css settings.json
says 'Warning: ./themes: *containers also write' jaco apply --dry-run
exits 3 'Changed files in ./themes: dark.css, light.css. *--merge-files ./themes*--keep-files ./themes' apply
says 'keeps the files that it modified: ./settings.json, ./themes/dark.css' apply --merge-files themes
says 'mine?new?mine' inside app 'cat /themes/dark.css /themes/light.css /etc/settings.json /uploads/stopped'
applies nginx.conf proxy /etc/nginx/nginx.conf app /uploads/photo
test "$(inside app 'cat /uploads/log')" = migrated

says 'precious?typed' jaco run -i blog/app sh -c 'wget -qO- proxy:8080 && cat /uploads/photo -' <<<typed
exits 7 '' jaco run blog/migrate sh -c 'exit 7'
jaco cp themes blog/proxy:/tmp; jaco cp blog/proxy:/tmp/themes copied; diff -r themes copied
jaco cp themes/. blog/app:/www; jaco cp blog/app:/www/. copied; test -e copied/index.html; inside app 'test -e /www/dark.css'
jaco cp nginx.conf blog/app:/tmp/renamed; says "edit $round" inside app 'cat /tmp/renamed'
timeout 60 jaco port-forward blog/proxy 18080:8080 >/dev/null 2>&1 &
soon says 'hello from jaco' curl -sS --noproxy '*' 127.0.0.1:18080
kill $!

sed -i 's|:/themes|&:ro|' compose.yml
says 'no service will mount ./themes' jaco apply --dry-run
