services:
  web:
    image: shop:1
    entrypoint: [python, /app/web.py]
    user: "1234:1234"
    environment: &variables
      BROKER_URL: redis://:${REDIS_PASSWORD}@redis:6379/0
      DATABASE_URL: postgresql://shop@db/postgres
    ports: ["127.0.0.1:8000:8000"]
    volumes: [media:/media]
    networks: [backend]

  worker:
    image: shop:1
    entrypoint: [celery, -A, tasks]
    command: worker -Q orders --concurrency 2
    user: "1234:1234"
    init: true
    environment: *variables
    volumes: [media:/media]
    networks: [backend]
    mem_limit: 512M
    healthcheck:
      test: test -w /media && echo $$(hostname) >>/media/checked
      interval: 2s
    depends_on: [redis, db]
    restart: unless-stopped

  redis:
    image: shop:1
    entrypoint: [redis-server, --save, "", --requirepass, "${REDIS_PASSWORD}"]
    networks: [backend]

  db:
    image: shop:1
    entrypoint: [sh, /app/database.sh]
    user: "1234:1234"
    networks: [backend]

networks:
  backend:

volumes:
  media:
