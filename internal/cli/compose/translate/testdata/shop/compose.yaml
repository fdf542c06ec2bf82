name: my_shop
services:
  web:
    image: example.com/shop:2
    container_name: shop_web
    restart: unless-stopped
    command: [serve, "--at=$$(hostname)", "--pid=$$$$"]
    user: shop
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    tmpfs: ["/tmp:size=64m"]
    mem_limit: 512m
    cpus: 0.5
    environment: {DATABASE: "postgres://shop:${PASSWORD}@my_db/shop", EMPTY: ""}
    ports: ["127.0.0.1:8080:80"]
    networks: [back, proxy]
    volumes: ["./conf:/etc/shop:ro", "./start.sh:/start.sh:ro", "./uploads:/srv/uploads", "./uploads/large:/srv/large"]
    depends_on:
      my_db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    labels:
      com.example.team: sales
      traefik.enable: "true"
      traefik.http.routers.shop.rule: Host(`shop.example.com`)
      traefik.http.routers.shop.tls.certresolver: acme
      traefik.http.routers.admin.rule: Host(`shop.example.com`) && PathPrefix(`/admin`)
      traefik.http.routers.admin.tls: "true"
      traefik.http.routers.admin.middlewares: staff
      traefik.http.middlewares.staff.basicauth.users: "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
  migrate:
    build: .
    networks: [back]
    depends_on: {my_db: {condition: service_healthy}}
  my_db:
    image: postgres:17
    restart: always
    shm_size: 128m
    stop_grace_period: 1m
    stop_signal: SIGINT
    secrets: [password]
    networks: {back: {aliases: [database]}}
    volumes: ["db_data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready, interval: 5s}
networks:
  back: {internal: true}
  proxy: {external: true}
volumes:
  db_data:
secrets:
  password: {environment: PASSWORD}
