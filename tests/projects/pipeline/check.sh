apply
applies rules.txt report /spool/rules report /spool/report
# In an update the first failure aborts the rollout, also when it comes after the time for which new containers are watched.
exits 9 'exited with code 1*active again' apply -e NEEDED=99 -e SLOW=4
apply

# A first revision has no way back, so the job gets its three tries.
mkdir hopeless; cp compose.yml rules.txt hopeless
refuses 'no more attempts' apply hopeless -e NEEDED=99
says 'tries: 3.' jaco run hopeless/extract sh -c 'echo "tries: $(wc -l </spool/tries)."'
jaco delete hopeless --wait
