/**
 * Injects each kind of disk fault into one of three nodes, and prints the outcomes as a Markdown table: `npx node
 * --conditions=zlayer-source tools/proofs/fault-table.ts`. Exits with 1 if an outcome is not the expected one.
 */
import { runFaultScenario } from '../test/faults/fault-scenario.ts';
import { FAULT_SCENARIOS, fieldsOf } from '../test/faults/fault-table.ts';

const HEADINGS = ['fault', 'role', 'what the node did', 'repair', 'acknowledged', 'lost'];

let failures = 0;
console.log(`| ${HEADINGS.join(' | ')} |`);
console.log(`|${HEADINGS.map(() => '---').join('|')}|`);
for (const scenario of FAULT_SCENARIOS) {
  for (const role of scenario.roles) {
    try {
      console.log(`| ${fieldsOf(await runFaultScenario(scenario, role)).join(' | ')} |`);
    } catch (error) {
      failures += 1;
      console.log(`| ${scenario.fault} | ${role} | FAILED: ${String(error).replaceAll('\n', ' ')} | | | |`);
    }
  }
}
process.exitCode = failures === 0 ? 0 : 1;
