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
    readonly projected?: { readonly sources: readonly { readonly configMap: { readonly name: string } }[] };
    readonly hostPath?: { readonly path: string };
  }[];
}

/** A ConfigMap has `data`, and a StatefulSet has this `spec`. */
interface Manifest {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly data?: Variables;
  readonly spec: {
    readonly replicas: number;
    readonly serviceName: string;
    readonly template: { readonly spec: PodSpec };
  };
}

export interface Chart {
  readonly statefulSet: Manifest['spec'];
  readonly configMaps: ReadonlyMap<string, Variables>;
}

export async function renderChart(release: string, values: Values): Promise<Chart> {
  const args = ['template', release, CHART, `--namespace=${NAMESPACE}`, '--kube-version=1.30.0', '--values=-'];
  const text = await runProgram('helm', args, JSON.stringify(values));
  const objects: Manifest[] = parseAllDocuments(text).flatMap((document) => document.toJS() ?? []);
  const configMaps = objects.filter(({ kind }) => kind === 'ConfigMap');
  return {
    statefulSet: objects.find(({ kind }) => kind === 'StatefulSet')?.spec ?? assert.fail('no StatefulSet'),
    configMaps: new Map(configMaps.map(({ metadata, data = {} }) => [metadata.name, data])),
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
