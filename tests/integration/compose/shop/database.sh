set -e
initdb --pgdata /tmp/db --username shop --auth trust --no-sync --locale C
echo "host all all all trust" >>/tmp/db/pg_hba.conf
echo "CREATE TABLE done (job int, worker text, uid int)" | postgres --single -D /tmp/db postgres
exec postgres -D /tmp/db -k /tmp -h '*' -F
