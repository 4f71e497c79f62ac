/** Shows a `PlaygroundModel`. */
import { defineComponent, onUnmounted, ref, shallowRef, triggerRef, type VNode } from 'vue';
import { type EntryView, type MessageView, type NodeView, PlaygroundModel } from './model.ts';
import { networkDiagram } from './network.tsx';
import './playground.css';

/** Runs an action on the model and updates the page. */
type Act = (action: (model: PlaygroundModel) => void) => void;

const ROUND_INTERVAL_MS = 600;
const TERM_COLOURS = 6;

export const Playground = defineComponent(() => {
  let seed = 1;
  const model = shallowRef(new PlaygroundModel(seed));
  const isRunning = ref(true);
  const failure = ref<string | null>(null);
  const act: Act = (action) => {
    try {
      action(model.value);
    } catch (error) {
      failure.value = String(error);
      isRunning.value = false;
    }
    triggerRef(model);
  };
  const timer = setInterval(() => isRunning.value && act((current) => current.round()), ROUND_INTERVAL_MS);
  onUnmounted(() => clearInterval(timer));
  const toggleRunning = (): void => {
    isRunning.value = !isRunning.value;
  };
  const reset = (): void => {
    seed += 1;
    model.value = new PlaygroundModel(seed);
    failure.value = null;
  };
  return () => (
    <div class={['playground', { paused: !isRunning.value }]} style={{ '--round': `${ROUND_INTERVAL_MS}ms` }}>
      <div class="controls">
        {button(isRunning.value ? 'Pause' : 'Run', toggleRunning)}
        {button('Step', () => act((current) => current.step()), isRunning.value)}
        {button('Reset', reset)}
        <span class="detail">virtual time: {(model.value.nowMs / 1000).toFixed(1)} s</span>
      </div>
      {failure.value !== null && <p role="alert">This is a bug; please report it. {failure.value}</p>}
      {networkDiagram(model.value.nodes, model.value.messages)}
      <section class="messages" aria-label="Messages in flight">
        <strong>Messages in flight</strong>
        {model.value.messages.map((message) => messageRow(message, act))}
        {model.value.messages.length === 0 && <div class="detail">None until the next timer fires.</div>}
      </section>
      {model.value.nodes.map((node) => nodeRow(node, act))}
    </div>
  );
});

function nodeRow({ id, role, term, votedFor, isCutOff, log }: NodeView, act: Act): VNode {
  return (
    <section class={['node', role, { 'cut-off': isCutOff }]} aria-label={`Node ${id}`}>
      <div class="controls">
        <strong>Node {id}</strong>
        <span class="role">{role}</span>
        <span class="detail">
          term {term}
          {votedFor === null ? '' : `, voted for ${votedFor}`}
          {isCutOff ? ', cut off' : ''}
        </span>
        <span class="actions">
          {button('Propose', () => act((model) => model.propose(id)), role !== 'leader')}
          {button(role === 'crashed' ? 'Restart' : 'Crash', () => act((model) => model.toggleCrash(id)))}
          {button(isCutOff ? 'Reconnect' : 'Cut off', () => act((model) => model.togglePartition(id)))}
        </span>
      </div>
      <div class="log">{log.map(entryCell)}</div>
    </section>
  );
}

function entryCell({ index, term, value, isCommitted }: EntryView): VNode {
  return (
    <span
      class={['entry', { committed: isCommitted }]}
      style={{ '--hue': ((term % TERM_COLOURS) * 360) / TERM_COLOURS + 150 }}
      title={`index ${index}, term ${term}, ${isCommitted ? 'committed' : 'not known to be committed'}`}
    >
      {term}:{index} <b>{value}</b>
    </span>
  );
}

function messageRow({ envelope, text }: MessageView, act: Act): VNode {
  return (
    <div class="controls message">
      <span class="text">
        <b>
          {envelope.from} → {envelope.to}
        </b>{' '}
        {text}
      </span>
      {button('Deliver', () => act((model) => model.deliver(envelope)))}
      {button('Drop', () => act((model) => model.drop(envelope)))}
    </div>
  );
}

function button(label: string, onClick: () => void, isDisabled = false): VNode {
  return (
    <button type="button" disabled={isDisabled} onClick={onClick}>
      {label}
    </button>
  );
}
