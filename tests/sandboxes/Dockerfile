FROM jaco.test/web:1
COPY greeting /etc/skel/site/index.html
VOLUME /data
