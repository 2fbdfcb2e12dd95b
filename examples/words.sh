# A cold task: counts the words of its input files, and lists the most frequent ones.
set -eu
echo "reading $(ls input)"
cat input/* | tr -cs '[:alpha:]' '\n' | sort | uniq -c | sort -rn | head >output/frequent.txt
echo "{\"result\": {\"words\": $(cat input/* | wc -w)}}" >&3
