#!/usr/bin/env bash
# Guessed:  `logger.info(message, fields)` logs the fields, whatever the text of the message.
# Real:     if the message contains something like a printf placeholder, such as the `%d` in "100%done", the fields are
#           dropped silently, even without `format.splat()`.
# Versions: winston 3.19.0.
# Matters:  messages that quote a path or a URL lose their fields. `logger.info({ ...fields, message })` keeps them.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true }' >package.json
npm install --silent --no-audit --no-fund --ignore-scripts winston@3.19.0
cat >log.cjs <<'JS'
const winston = require('winston');
const logger = winston.createLogger({ transports: [new winston.transports.Console()] });
logger.info('done', { id: 1 });
logger.info('100%done', { id: 2 });
logger.info({ message: '100%done', id: 3 });
JS
node log.cjs | tee lines
[ "$(grep -o '"id":[0-9]' lines | paste -sd ' ')" = '"id":1 "id":3' ]
