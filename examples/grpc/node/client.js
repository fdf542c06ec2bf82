// This program uses Wherry's gRPC API: it creates a Deployment, watches its pods until one is
// ready, prints the beginning of that pod's log, and deletes the Deployment.
//
//   npm ci
//   node client.js /etc/wherry/admin.kubeconfig nginx
import { readFileSync } from 'node:fs'
import grpc from '@grpc/grpc-js'
import { loadFileDescriptorSetFromBuffer } from '@grpc/proto-loader'
import { load } from 'js-yaml'

const [kubeconfig = '/etc/wherry/admin.kubeconfig', image = 'nginx'] = process.argv.slice(2)
const namespace = 'default'
const name = 'grpc-example-node'

// The descriptors contain Wherry's services and Kubernetes' messages. `json: true` unpacks each
// google.protobuf.Any: an object has its type in '@type', beside its fields.
const descriptors = readFileSync(new URL('../../../internal/apiserver/descriptors/descriptors.binpb', import.meta.url))
const { wherry } = grpc.loadPackageDefinition(loadFileDescriptorSetFromBuffer(descriptors, { json: true, longs: Number, enums: String }))

// connect returns the address and the credentials of a kubeconfig's current context. The gRPC API
// has the same certificates as the Kubernetes API, and port 7443.
function connect(file) {
  const config = load(readFileSync(file, 'utf8'))
  const named = (list, name) => list.find((entry) => entry.name === name)
  const { context } = named(config.contexts, config['current-context'])
  const { cluster } = named(config.clusters, context.cluster)
  const { user } = named(config.users, context.user)
  const pem = (data) => Buffer.from(data, 'base64')
  return [
    `${new URL(cluster.server).hostname}:7443`,
    grpc.credentials.createSsl(pem(cluster['certificate-authority-data']), pem(user['client-key-data']), pem(user['client-certificate-data'])),
  ]
}

const connection = connect(kubeconfig)
const resources = new wherry.v1.Resources(...connection)
const pods = new wherry.v1.Pods(...connection)
const deadline = new Date(Date.now() + 5 * 60_000)

// call makes a request that has one answer.
const call = (client, method, request) =>
  new Promise((resolve, reject) => {
    client[method](request, { deadline }, (error, response) => (error ? reject(error) : resolve(response)))
  })

// readyPod watches the Deployment's pods until one is ready, and returns its name.
async function readyPod() {
  const watch = resources.watch({ target: { version: 'v1', resource: 'pods', namespace }, selection: { labels: `app=${name}` } }, { deadline })
  return first(watch, ({ type, object }) => {
    if (type === 'EVENT_TYPE_ERROR') throw new Error(`the watch ended: ${object.message}`)
    console.log(`pod ${object.metadata.name} is ${object.status.phase}`)
    return object.status.conditions?.some((c) => c.type === 'Ready' && c.status === 'True') && object.metadata.name
  })
}

// first returns the first result of find that is not empty, and then cancels the stream.
async function first(stream, find) {
  try {
    for await (const message of stream) {
      const found = find(message)
      if (found) return found
    }
    throw new Error('the stream ended early')
  } finally {
    stream.on('error', () => {}) // reports that the stream was canceled
    stream.cancel()
  }
}

const deployment = { group: 'apps', version: 'v1', resource: 'deployments', namespace, name }
const labels = { app: name }
// Server-side apply takes a manifest as JSON or YAML, and creates the object if there is none.
await call(resources, 'patch', {
  target: deployment,
  type: 'PATCH_TYPE_APPLY',
  patch: Buffer.from(JSON.stringify({
    apiVersion: 'apps/v1',
    kind: 'Deployment',
    metadata: { name },
    spec: {
      selector: { matchLabels: labels },
      template: { metadata: { labels }, spec: { containers: [{ name: 'main', image, imagePullPolicy: 'IfNotPresent' }] } },
    },
  })),
  options: { field_manager: name },
})
console.log('created deployment', name)
try {
  const logs = pods.logs({ namespace, pod: await readyPod(), follow: true }, { deadline })
  process.stdout.write(await first(logs, ({ data }) => data))
} finally {
  await call(resources, 'delete', { target: deployment })
  resources.close()
  pods.close()
}
