apply
applies rules.txt report /spool/rules report /spool/report
refuses 'no more attempts' apply -e NEEDED=99
test "$(inside report 'wc -l </spool/tries')" = 6
apply
