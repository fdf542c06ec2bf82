// This program applies a manifest, waits for the rollout of its last Deployment, asks why that has trouble, and follows
// the log of a pod with the label app=NAME-OF-THE-DEPLOYMENT. It needs the release's archive of the API, unpacked:
//
//   npm ci
//   node client.js wherry-api_0.1.0 hello.yaml
import { readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import grpc from '@grpc/grpc-js'
import { loadFileDescriptorSetFromBuffer } from '@grpc/proto-loader'
import { load } from 'js-yaml'

// connect returns the address, the credentials and the options for a kubeconfig's current context.
function connect(file) {
  const config = load(readFileSync(file, 'utf8'))
  const named = (list, name) => list.find((entry) => entry.name === name)
  const { context } = named(config.contexts, config['current-context'])
  const { cluster } = named(config.clusters, context.cluster)
  const { user } = named(config.users, context.user)
  const pems = [cluster['certificate-authority-data'], user['client-key-data'], user['client-certificate-data']]
  const host = new URL(cluster.server).hostname
  return [
    `${host}:7443`,
    grpc.credentials.createSsl(...pems.map((data) => Buffer.from(data, 'base64'))),
    { 'grpc.ssl_target_name_override': cluster['tls-server-name'] ?? host },
  ]
}

// call makes a request that has one answer.
const call = (client, method, request) =>
  new Promise((resolve, reject) => client[method](request, (error, response) => (error ? reject(error) : resolve(response))))

// rollout watches a Deployment until its rollout has ended, and reports whether it has succeeded.
async function rollout(resources, { target, generation }) {
  const events = resources.watch({ target, format: 'FORMAT_JSON' })
  try {
    for await (const event of events) {
      const { spec, status } = JSON.parse(event.object.json)
      const { observedGeneration = 0, availableReplicas = 0, conditions = [] } = status
      if (observedGeneration < generation) continue
      if (conditions.some((c) => c.reason === 'NewReplicaSetAvailable') && availableReplicas >= spec.replicas) return true
      if (conditions.some((c) => c.reason === 'ProgressDeadlineExceeded')) return false
    }
    throw new Error('the watch has ended')
  } finally {
    events.on('error', () => {}).cancel() // a stream reports its cancellation as an error
  }
}

async function main(archive, manifest) {
  const descriptors = readFileSync(`${archive}/descriptors.binpb`)
  const { v1 } = grpc.loadPackageDefinition(loadFileDescriptorSetFromBuffer(descriptors, { longs: Number, enums: String, defaults: true })).wherry
  const connection = connect(process.env.KUBECONFIG || `${homedir()}/.kube/config`)
  const resources = new v1.Resources(...connection)

  let applied
  for await (const result of resources.apply({ manifest: readFileSync(manifest, 'utf8') })) {
    console.log(result.kind, result.target.name, result.outcome, result.warnings)
    if (result.kind === 'Deployment') applied = result
  }
  if (!applied) return
  const { namespace, name } = applied.target

  const done = await rollout(resources, applied)

  const { chains } = await call(new v1.Status(...connection), 'explainObject', { resource: 'deployments.apps', namespace, name })
  for (const step of chains.flatMap((chain) => chain.steps)) {
    console.log('why:', step.object.kind, step.object.name, step.cause, step.advice)
  }
  if (!done) throw new Error('the rollout has failed')

  const selection = { labels: `app=${name}` }
  const { objects } = await call(resources, 'list', { target: { resource: 'pods', namespace }, selection, format: 'FORMAT_JSON' })
  if (objects.length === 0) throw new Error(`no pod has the label app=${name}`)
  const pod = JSON.parse(objects[0].json).metadata.name
  for await (const { data } of new v1.Pods(...connection).logs({ namespace, pod, follow: true })) {
    process.stdout.write(data)
  }
}

if (process.argv.length !== 4) throw new Error('usage: node client.js ARCHIVE-DIRECTORY MANIFEST')
await main(...process.argv.slice(2))
