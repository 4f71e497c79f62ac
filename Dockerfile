# The image of examples/deploy/orders.ts, for the Compose and Kubernetes files next to it:
#   docker build --tag orders:1 .
FROM node:24-bookworm-slim AS build
WORKDIR /source
COPY . .
# The packages are not on a registry yet, so this stage packs the library.
RUN npm ci && npm run pack -- zlayer-consensus --to /tarballs
WORKDIR /app
RUN echo '{ "private": true, "type": "module" }' > package.json \
  && npm install --ignore-scripts /tarballs/zlayer-consensus-*.tgz \
  && cp /source/examples/deploy/orders.ts .

FROM node:24-bookworm-slim
COPY --from=build /app /app
WORKDIR /app
RUN install -d -o 1000 -g 1000 /data
USER 1000:1000
# The node creates its own directory inside the volume, whose root may belong to another user.
ENV NODE_ENV=production DATA=/data/node
VOLUME /data
# Peers and clients; probes and metrics.
EXPOSE 9000 8080
# Without a shell or npm in between, SIGTERM reaches the program, which then drains the node.
CMD ["node", "orders.ts"]
