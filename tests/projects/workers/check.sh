install -d -o 1000 -m 700 queue
apply
applies work.sh worker /work.sh queue /queue/job
