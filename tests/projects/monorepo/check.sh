mkdir -p ../shared/schema; echo 1 >../shared/schema/v1
mkdir .git; refuses --allow-outside apply; rmdir .git
apply
applies ../shared/schema/v1 api /schema/v1 cache /state/dump
