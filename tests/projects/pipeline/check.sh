apply
five_applies rules.txt report /work/rules report /work/report
refuses 'no more attempts' apply -e NEEDED=99
test "$(inside report 'wc -l </work/tries')" = 6
apply
