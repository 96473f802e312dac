# A small image, as each revision keeps one on the lab's small disks.
FROM jaco.test/web:1
COPY . /www
