FROM node:26-bookworm-slim
WORKDIR /app
COPY package.json package-lock.json ./
COPY vendor vendor
RUN npm ci --omit=dev --ignore-scripts && npm cache clean --force && install -d -o 1000 -g 1000 /data
COPY . .
# PATH has the command line, for `kubectl exec`.
ENV NODE_ENV=production DATA=/data/node PATH=/app/node_modules/.bin:$PATH
USER 1000:1000
VOLUME /data
# Without a shell or npm in between, SIGTERM reaches the program.
CMD ["node", "server.ts"]
