services:
  vpn:
    image: vpn
    restart: always
    cap_add: [CAP_NET_ADMIN]
    devices: ["/dev/net/tun:/dev/net/tun"]
    sysctls: {net.ipv4.tcp_syncookies: 1}
    hostname: vpn.home.arpa
    extra_hosts: ["host.docker.internal:host-gateway"]
    ports: ["6881-6883:6881-6883/udp", "8080:80", "8081:80", "9000"]
    healthcheck: {test: [CMD, vpn, status]}
  fetcher:
    image: fetcher
    network_mode: service:vpn
    depends_on: {vpn: {condition: service_healthy}}
    environment: ["Logging:Level=debug"]
    ulimits: {nofile: {soft: 1024, hard: 4096}}
    volumes: ["/srv/media:/media", "nas:/archive:ro", {type: volume, source: state, target: /state, volume: {nocopy: true}}]
    pre_start: [{command: [chown, "1000", /state], user: root}]
    post_start: [{command: [touch, it's up], working_dir: /state}]
  2player:
    image: player
    network_mode: host
    restart: on-failure:3
    pid: host
    group_add: ["44"]
    dns: [192.0.2.53]
    volumes: ["/srv/media:/media:ro"]
    configs: [{source: settings, target: /etc/player.ini, mode: 0400}]
    deploy: {resources: {reservations: {memory: 64m}}}
  worker:
    image: worker
    restart: always
    network_mode: none
    init: true
    scale: 2
    logging: {driver: journald}
    volumes: [/scratch, {type: image, source: "models:1", target: /models}]
volumes:
  state:
  nas: {driver_opts: {type: nfs, o: "addr=192.0.2.2,ro", device: ":/export"}}
configs:
  settings: {content: "volume = 11\n"}
