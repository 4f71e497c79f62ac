import { id, keys } from './node.ts';

keys.register(`services/${id}`, `10.0.0.${id}:80`);
for await (const services of keys.follow('services/')) {
  console.log('up:', services.map(({ value }) => `${value}`).join(' '));
}
