// Which folder may import which: data goes down as inputs and comes up as effects; no layer imports upward.
// Type imports count like any other.

const source = '^packages/consensus/src/';
const folder = (name) => `${source}${name}/`;

// What applications import, and what only the packages of this repository do.
const entryPoints =
  '^packages/[^/]+/src/(index|(app|client|core|node|offline|ports|storage(/memory)?|network/[^/]+|telemetry)/index)\\.ts$';
const internal = `${source}(internal|host/index)\\.ts$`;

// Plain functions that a published package needs, and the tools as well.
const shared = '^packages/testing/src/(seeded-random|linearizability/render/text)\\.ts$';

// The part of core that all may know at run time too: plain data and its factories. Of the rest, only types.
const coreData = `${source}core/(ids|frozen|entry|hard-state|message|input|effect|options|rejection|membership/membership)\\.ts$`;

const config = `${source}config\\.ts$`;
const [core, base, ports, codec, system] = ['core', 'base', 'ports', 'codec', 'system'].map(folder);
const [storage, network, offline] = ['storage', 'network', 'offline'].map(folder);
const middle = folder('(app|apply|snapshot|engine|rpc|cluster|client|node|host|telemetry)');

const layers = [
  { name: 'core', from: core, mayImport: [core] },
  { name: 'base', from: base, mayImport: [core, base, ports], coreTypesOnly: true },
  { name: 'ports', from: ports, mayImport: [core, base, ports], coreTypesOnly: true },
  { name: 'codec', from: codec, mayImport: [core, base, ports, codec], coreTypesOnly: true },
  { name: 'system', from: system, mayImport: [base, ports, system] },
  { name: 'config', from: config, mayImport: [base, ports] },
  { name: 'storage', from: storage, mayImport: [core, base, ports, codec, system, storage], coreTypesOnly: true },
  { name: 'network', from: network, mayImport: [core, base, ports, codec, system, network], coreTypesOnly: true },
  { name: 'middle', from: middle, mayImport: [core, base, config, ports, codec, system, storage, network, middle] },
  {
    name: 'offline',
    from: offline,
    mayImport: [core, base, ports, codec, system, storage, offline],
    coreTypesOnly: true,
  },
  // The packages know one another by name, and of this one what it shows them.
  { name: 'lmdb', from: '^packages/lmdb/src/', mayImport: [entryPoints, internal, '^packages/lmdb/src/'] },
  { name: 'testing', from: '^packages/testing/src/', mayImport: [entryPoints, internal, '^packages/testing/src/'] },
  {
    name: 'consumers',
    from: '^packages/(sqlite|coordination|etcd|groups)/src/',
    mayImport: [entryPoints, internal, '^packages/$1/'],
  },
  {
    name: 'packages',
    from: '^packages/(?!consensus|lmdb|testing|(?:sqlite|coordination|etcd|groups)/src/)([^/]+)/(src|bench|examples)/',
    mayImport: [entryPoints, '^packages/$1/'],
  },
  { name: 'examples', from: '^examples/', mayImport: [entryPoints] },
  { name: 'bench', from: '^tools/bench/', mayImport: [entryPoints, internal] },
  { name: 'chaos', from: '^tools/chaos/', mayImport: [entryPoints, shared] },
  { name: 'mutants', from: '^tools/mutants/', mayImport: [] },
];

const layerRules = layers.map(({ name, from, mayImport }) => ({
  name: `layer-${name}`,
  severity: 'error',
  comment: `${name} may not import this folder (see the table in CONTRIBUTING.md)`,
  from: { path: from },
  to: { path: '^(packages|test)/', pathNot: mayImport },
}));

const coreTypesRules = layers
  .filter((layer) => layer.coreTypesOnly === true)
  .map(({ name, from }) => ({
    name: `core-types-${name}`,
    severity: 'error',
    comment: `${name} knows core's data; of the algorithm it may import only types`,
    from: { path: from },
    to: { path: core, pathNot: [coreData], dependencyTypesNot: ['type-only'] },
  }));

/** @type {import('dependency-cruiser').IConfiguration} */
export default {
  forbidden: [
    ...layerRules,
    ...coreTypesRules,
    {
      name: 'no-cycle',
      severity: 'error',
      comment: 'imports go one way, type imports included',
      from: {},
      to: { circular: true },
    },
    {
      name: 'no-missing-file',
      severity: 'error',
      comment: 'the imported file or package does not exist',
      from: {},
      to: { couldNotResolve: true },
    },
    {
      name: 'source-imports-only-source',
      severity: 'error',
      comment: 'what is published must not depend on tests, examples or tools',
      from: { path: '^packages/[^/]+/src/' },
      to: { path: '^(test|examples|tools)/|^packages/[^/]+/(?!src/)' },
    },
    ...['^(examples|tools/(bench|chaos))/', '^packages/([^/]+)/(src|bench|examples)/'].map((path) => ({
      name: 'packages-use-the-package-name',
      severity: 'error',
      comment: 'import a package by its name, as a user does',
      from: { path },
      to: { path: '^packages/', pathNot: ['^packages/$1/', shared], dependencyTypesNot: ['aliased', 'undetermined'] },
    })),
    {
      name: 'core-is-pure',
      severity: 'error',
      comment: 'core imports neither Node.js modules nor packages',
      from: { path: core },
      to: { dependencyTypes: ['core', 'npm', 'npm-dev', 'npm-optional', 'npm-peer', 'npm-no-pkg', 'npm-unknown'] },
    },
    {
      name: 'the-library-needs-no-packages',
      severity: 'error',
      comment: 'zlayer-consensus is installed alone',
      from: { path: source },
      to: { dependencyTypes: ['npm', 'npm-dev', 'npm-optional', 'npm-peer', 'npm-no-pkg', 'npm-unknown'] },
    },
    {
      name: 'no-development-packages-in-source',
      severity: 'error',
      comment: 'what a package imports must be installed with it, or be a peer that the user installs',
      from: { path: '^packages/[^/]+/src/' },
      to: { dependencyTypes: ['npm-dev'], dependencyTypesNot: ['type-only', 'npm-peer'], pathNot: '@types/node' },
    },
  ],
  options: {
    tsConfig: { fileName: 'tsconfig.json' },
    tsPreCompilationDeps: true,
    doNotFollow: { path: ['node_modules', '/dist/'] },
    // The fixtures of the compatibility suite run in other projects, with their dependencies.
    exclude: { path: '/dist/|^test/compat/fixtures/' },
    enhancedResolveOptions: {
      exportsFields: ['exports'],
      conditionNames: ['zlayer-source', 'import', 'node', 'default'],
      extensions: ['.ts', '.js', '.mjs', '.cjs', '.json', '.d.ts'],
    },
  },
};
