apply
applies conf.d/site.conf proxy /conf.d/site.conf certbot /etc/letsencrypt/live/key
says precious inside proxy 'cat /certs/key'
