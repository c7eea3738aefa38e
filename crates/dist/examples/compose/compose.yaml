services:
  shop:
    image: shop:${VERSION}
    restart: unless-stopped
    dns: [172.17.0.1, "${RESOLVER}"]
    environment:
      DATABASE: db.service.cluster.internal:5432
    labels:
      traefik.enable: true
      traefik.http.routers.shop.rule: Host(`shop.example.com`)
      traefik.http.services.shop.loadbalancer.server.port: 80
      villein.service: shop
      villein.check: /health

  db:
    image: postgres:17
    restart: unless-stopped
    profiles: [db]
    environment: [POSTGRES_PASSWORD]
    ports: ["${PRIVATE_IP}:5432:5432"]
    volumes: [data:/var/lib/postgresql/data]
    labels:
      villein.service: db

  traefik:
    image: traefik:v3.7
    restart: unless-stopped
    ports: ["80:80"]
    volumes: [/run/villein-catalog:/run/villein-catalog:ro]
    command:
      - --global.checkNewVersion=false
      - --global.sendAnonymousUsage=false
      - --entryPoints.web.address=:80
      - --providers.consulCatalog.endpoint.address=unix:///run/villein-catalog/consul.sock
      - --providers.consulCatalog.exposedByDefault=false
      - --providers.consulCatalog.watch=true

volumes:
  data:
