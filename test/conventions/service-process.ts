/** An application with a server and a timer, which leaves signals and fatal errors to `stopOnSignals`. */
import { createServer } from 'node:http';
import { stopOnSignals } from 'zlayer-consensus';
import { STARTERS } from './subjects.ts';

const [title = '', directory = '', address = '', extra = '{}'] = process.argv.slice(2);
const ignore = (): void => undefined;
const logger = { debug: ignore, info: ignore, warn: ignore, error: ignore };
const starter = STARTERS[title];
if (starter === undefined) {
  throw new TypeError(`there is no starter '${title}'`);
}

const server = createServer();
const starting = starter({ directory, address, logger }, JSON.parse(extra)).then(({ service }) => service);
stopOnSignals(starting, { server });
console.log('starting');
const { signal } = await starting;
signal.addEventListener('abort', () => console.log(signal.reason.code));
server.listen(0, '127.0.0.1');
setInterval(ignore, 1000);
console.log('started');
