/** Draws the nodes on a ring, and the messages that travel between them. */
import type { VNode } from 'vue';
import type { MessageView, NodeView } from './model.ts';

interface Point {
  readonly x: number;
  readonly y: number;
}

const RING_RADIUS: Point = { x: 165, y: 105 };
const NODE_RADIUS = 38;

export function networkDiagram(nodes: readonly NodeView[], messages: readonly MessageView[]): VNode {
  const centreOf = (id: number): Point => {
    const angle = (2 * Math.PI * (id - 1)) / nodes.length;
    return { x: RING_RADIUS.x * Math.sin(angle), y: -RING_RADIUS.y * Math.cos(angle) };
  };
  const links = nodes.flatMap((a) =>
    nodes.filter((b) => a.id < b.id && a.isCutOff === b.isCutOff).map((b) => link(centreOf(a.id), centreOf(b.id))),
  );
  return (
    <svg class="network" viewBox="-200 -147 400 274" role="img" aria-label="The nodes and the messages in flight">
      <g>{links}</g>
      <g>{messages.map((message) => dot(message, centreOf(message.envelope.from), centreOf(message.envelope.to)))}</g>
      <g>{nodes.map((node) => nodeCircle(node, centreOf(node.id)))}</g>
    </svg>
  );
}

function link(from: Point, to: Point): VNode {
  return <line x1={from.x} y1={from.y} x2={to.x} y2={to.y} />;
}

/** The key gives each message an element of its own, whose animation starts when the message is sent. */
function dot({ key, text }: MessageView, from: Point, to: Point): VNode {
  const [type = ''] = text.split(' ');
  return (
    <circle
      key={key}
      class={[
        'dot',
        { vote: type.includes('vote'), append: type.includes('append'), response: type.includes('response') },
      ]}
      r={6}
      style={{ '--from': `${from.x}px ${from.y}px`, '--to': `${to.x}px ${to.y}px` }}
    >
      <title>{text}</title>
    </circle>
  );
}

function nodeCircle({ id, role, term, isCutOff }: NodeView, { x, y }: Point): VNode {
  return (
    <g class={['member', role, { 'cut-off': isCutOff }]} transform={`translate(${x} ${y})`}>
      <circle r={NODE_RADIUS} />
      <text y={-11} class="id">
        {id}
      </text>
      <text y={5}>{role}</text>
      <text y={19}>term {term}</text>
    </g>
  );
}
