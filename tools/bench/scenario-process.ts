/** Runs one scenario in a process of its own. */
import { notifyParent, serveRpc } from '../shared/rpc.ts';
import { findScenario } from './scenarios.ts';
import type { ScenarioCommands } from './support/scenario.ts';

serveRpc<ScenarioCommands>({
  async measure({ name, ...settings }) {
    for await (const figure of findScenario(name).measure(settings)) {
      notifyParent(figure);
    }
    return null;
  },
});
