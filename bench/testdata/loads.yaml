version: "3.8"
services:
  web:
    image: $IMAGES:programs
    ports: [{target: 80, published: 8080, mode: host}]
    deploy: {endpoint_mode: dnsrr}
    entrypoint:
    - /bin/sh
    - -ec
    - |
      cd /tmp
      busybox truncate -s 1K small
      busybox truncate -s 512M large
      busybox mkdir -p /var/lib/nginx
      echo 'daemon off; user web; pid /tmp/pid; events {}
        http { access_log off; sendfile on; keepalive_requests 100000000; server { root /tmp; } }' >nginx.conf
      exec /usr/sbin/nginx -e stderr -c /tmp/nginx.conf
  db:
    image: $IMAGES:programs
    user: web
    volumes: ["data:/data"]
    deploy: {endpoint_mode: dnsrr}
    environment: {PGHOST: /tmp, PGDATABASE: postgres, PGDATA: /data/db}
    entrypoint:
    - /bin/sh
    - -ec
    - |
      /postgres/initdb --auth=trust --locale=C
      exec /postgres/postgres -c unix_socket_directories=/tmp -c max_wal_size=256MB
volumes: {data: {}}
