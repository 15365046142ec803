#!/bin/bash
# init.sh ADDRESS PASSWORD: the first process of the cloud. When it ends, the kernel ends all others.
# /filled keeps the empty databases; each start works on a new copy, /data.
set -eu
address=$1 password=$2
export PATH=/usr/sbin:/usr/bin LC_ALL=C.UTF-8 HOME=/data PYTHONWARNINGS=ignore
forks=(python3 /opt/cloud/forks.py)

service() { "${@:2}" >"/logs/$1" 2>&1 & }
await() { for port; do until (: <>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do sleep 0.2; done; done; }

# One process without threads: keystone hangs with threads, and its cache is in the process.
# uwsgi closes each connection, and clients have to be told.
wsgi() {
    uwsgi_python311 --http-socket ":$1" --wsgi-file "/usr/bin/$2" --master --buffer-size 65535 \
        --post-buffering 65536 --add-header "Connection: close" "${@:3}"
}

database() {
    printf 'CREATE DATABASE IF NOT EXISTS %s;\n' keystone glance placement nova nova_api nova_cell0 >/run/create.sql
    service mariadb mariadbd --no-defaults --user=root --datadir=/data/mariadb --socket=/run/mariadb \
        --bind-address=127.0.0.1 --skip-grant-tables --init-file=/run/create.sql --max-connections=500 \
        --innodb-flush-method=nosync --innodb-flush-log-at-trx-commit=0 --innodb-log-file-size=16M
    await 3306
}

fill() {
    local mariadb nova owner="--keystone-user root --keystone-group root"
    mkdir -p /data/{instances,images,token-keys,credential-keys}
    mariadb-install-db --no-defaults --user=root --datadir=/data/mariadb --innodb-flush-method=nosync
    database
    mariadb=$!
    "${forks[@]}" in-turn "nova.cmd.manage "{"api_db sync","cell_v2 map_cell0","cell_v2 create_cell","db sync"} &
    nova=$!
    "${forks[@]}" in-turn "keystone.cmd.manage "{{fernet,credential}"_setup $owner",db_sync} \
        "keystone.cmd.manage bootstrap --bootstrap-password $password"
    placement-manage db sync
    glance-manage db_sync
    wait $nova
    kill $mariadb
    wait $mariadb
    mv /data /filled
}

hostname cloud
ip link set lo up
ip link add flat type bridge
ip address add "$address/24" dev flat
ip link set flat up
ip link set uplink master flat up

rm -rf /data
[ -d /filled ] || fill
cp -a /filled /data

RABBITMQ_NODENAME=rabbit@localhost RABBITMQ_NODE_IP_ADDRESS=127.0.0.1 RABBITMQ_MNESIA_BASE=/data/rabbitmq \
    RABBITMQ_LOGS=- ERL_EPMD_ADDRESS=127.0.0.1 RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+S 1:1 +sbwt none" \
    service rabbitmq /usr/lib/rabbitmq/bin/rabbitmq-server
service libvirt libvirtd
service neutron python3 /opt/cloud/neutron.py "$address"
database
service keystone wsgi 5000 keystone-wsgi-public
OS_KEYSTONE_CONFIG_DIR=/etc/keystone/brief service brief-keystone wsgi 5001 keystone-wsgi-public --cheap --lazy-apps
service placement wsgi 8778 placement-api
service glance "${forks[@]}" together glance.cmd.api
await 5000 5672 8778
"${forks[@]}" together nova.cmd.{conductor,api,scheduler} \
    "nova.cmd.compute --config-file /etc/nova/nova.conf --config-file /etc/nova/"{records,qemu}.conf >/logs/nova 2>&1
