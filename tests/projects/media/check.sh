refuses '/run/library does not exist on host1,host2,host3' apply
mkdir /run/library
apply
applies server.xml server /server.xml server /library/film
says precious cat /run/library/film
