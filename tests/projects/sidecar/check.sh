apply
applies tunnel.conf app /tunnel.conf app /downloads/file
