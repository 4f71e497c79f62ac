/** Renders the Helm chart. The types have the fields of Kubernetes' objects that the lifecycle mode acts on. */
import assert from 'node:assert/strict';
import { fileURLToPath } from 'node:url';
import { parseAllDocuments } from 'yaml';
import { runProgram } from '../support/launch.ts';

const CHART = fileURLToPath(new URL('../../../deploy/chart', import.meta.url));
export const NAMESPACE = 'test';

export type Values = Readonly<Record<string, unknown>>;
export type Variables = Readonly<Record<string, string>>;

export interface Probe extends Readonly<Record<'periodSeconds' | 'timeoutSeconds' | 'failureThreshold', number>> {
  readonly httpGet: { readonly path: string; readonly port: string };
}

interface ContainerSpec {
  readonly command?: readonly string[];
  readonly envFrom: readonly { readonly configMapRef: { readonly name: string } }[];
  readonly env: readonly {
    readonly name: string;
    readonly value?: string;
    readonly valueFrom?: { readonly fieldRef: { readonly fieldPath: string } };
  }[];
  readonly ports: readonly { readonly name: string; readonly containerPort: number }[];
  readonly readinessProbe: Probe;
  readonly livenessProbe?: Probe;
  readonly lifecycle?: { readonly preStop: { readonly sleep: { readonly seconds: number } } };
  readonly volumeMounts: readonly { readonly name: string; readonly mountPath: string }[];
}

export interface PodSpec {
  readonly containers: readonly [ContainerSpec];
  readonly terminationGracePeriodSeconds: number;
  readonly securityContext: { readonly runAsUser: number; readonly runAsGroup: number };
  /** A mounted volume that is not listed here is the pod's claim. */
  readonly volumes: readonly {
    readonly name: string;
    readonly secret?: { readonly secretName: string };
    readonly hostPath?: { readonly path: string };
  }[];
}

/** A ConfigMap has `data`, and a StatefulSet or a Job has this `spec`. */
export interface Manifest {
  readonly kind: string;
  readonly metadata: { readonly name: string; readonly annotations?: Variables };
  readonly data?: Variables;
  readonly spec: {
    readonly replicas: number;
    readonly serviceName: string;
    readonly template: { readonly spec: PodSpec };
  };
}

export interface Chart {
  readonly statefulSet: Manifest['spec'];
  /** Returns the objects of a hook in the order in which Helm creates them, or those of no hook. */
  objectsOf(hook?: 'pre-install' | 'post-install' | 'pre-upgrade'): readonly Manifest[];
}

export async function renderChart(release: string, values: Values): Promise<Chart> {
  const args = ['template', release, CHART, `--namespace=${NAMESPACE}`, '--kube-version=1.30.0', '--values=-'];
  const text = await runProgram('helm', args, JSON.stringify(values));
  const objects: Manifest[] = parseAllDocuments(text).flatMap((document) => document.toJS() ?? []);
  const weightOf = ({ metadata }: Manifest): number => Number(metadata.annotations?.['helm.sh/hook-weight'] ?? 0);
  const hooksOf = ({ metadata }: Manifest): (string | undefined)[] =>
    metadata.annotations?.['helm.sh/hook']?.split(',') ?? [undefined];
  objects.sort((a, b) => weightOf(a) - weightOf(b));
  return {
    statefulSet: objects.find(({ kind }) => kind === 'StatefulSet')?.spec ?? assert.fail('no StatefulSet'),
    objectsOf: (hook) => objects.filter((object) => hooksOf(object).includes(hook)),
  };
}

/** Resolves the variables of a pod, as the kubelet does at each start of its container. */
export function variablesOf(spec: PodSpec, podName: string, configMaps: ReadonlyMap<string, Variables>): Variables {
  const [{ envFrom, env }] = spec.containers;
  const variables = Object.assign({}, ...envFrom.map(({ configMapRef }) => configMaps.get(configMapRef.name)));
  for (const { name, value = '', valueFrom } of env) {
    variables[name] =
      valueFrom?.fieldRef.fieldPath === 'metadata.name'
        ? podName
        : value.replaceAll(/\$\((\w+)\)/g, (reference, other) => variables[other] ?? reference);
  }
  return variables;
}
