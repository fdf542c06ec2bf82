// This program creates the claim default/example, and takes a random file through an import, a snapshot, a move, a backup, a deletion
// and two restores. It needs tar, a cluster with backups and two nodes, and the release's archive of the API, unpacked:
//
//   npm ci
//   node data.js wherry-api_0.1.0 node1 node2
import { execFileSync } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { homedir, tmpdir } from 'node:os'
import { setTimeout } from 'node:timers/promises'
import grpc from '@grpc/grpc-js'
import { loadFileDescriptorSetFromBuffer } from '@grpc/proto-loader'
import { load } from 'js-yaml'

const namespace = 'default'
const claim = 'example'
const subject = { kind: 'PersistentVolumeClaim', name: claim }
const target = { resource: 'persistentvolumeclaims', namespace, name: claim }
const chunkBytes = 64 << 10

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

// finish returns the messages of a stream when it has ended with the status OK.
const finish = (stream) =>
  new Promise((resolve, reject) => {
    const messages = []
    stream.on('data', (message) => messages.push(message)).on('error', reject).on('end', () => resolve(messages))
  })

const checksum = (data) => createHash('sha256').update(data).digest('hex')

// importRandom gives the claim a random file, and returns its checksum.
async function importRandom(volumes, options) {
  const content = randomBytes(500_000)
  const directory = mkdtempSync(`${tmpdir()}/example-`)
  writeFileSync(`${directory}/file`, content)
  const archive = execFileSync('tar', ['-cf', '-', '-C', directory, 'file'])
  rmSync(directory, { recursive: true })
  await new Promise((resolve, reject) => {
    const upload = volumes.importVolume((error) => (error ? reject(error) : resolve()))
    upload.write({ namespace, claim, ...options })
    for (let at = 0; at < archive.length; at += chunkBytes) upload.write({ data: archive.subarray(at, at + chunkBytes) })
    upload.end()
  })
  return checksum(content)
}

// verify exports the claim, and compares the checksum of its file.
async function verify(volumes, step, want) {
  const parts = await finish(volumes.exportVolume({ namespace, claim }))
  const got = checksum(execFileSync('tar', ['-xOf', '-', './file'], { input: Buffer.concat(parts.map((part) => part.data)) }))
  if (got !== want) throw new Error(`${step}: the checksum is ${got}, not ${want}`)
  console.log(`${step}: ok`)
}

async function backUp(backups) {
  const { series } = await call(backups, 'listBackups', {})
  const { name } = series.find((s) => s.current && s.namespace === namespace && s.claim === claim)
  for (const { error } of await finish(backups.runBackups({ task: 'BACKUP_TASK_BACKUP', series: [name] }))) {
    if (error) throw new Error(error)
  }
}

async function exists(resources) {
  try {
    await call(resources, 'get', { target })
    return true
  } catch (error) {
    if (error.code !== grpc.status.NOT_FOUND) throw error
    return false
  }
}

async function main(archive, from, to) {
  const definition = loadFileDescriptorSetFromBuffer(readFileSync(`${archive}/descriptors.binpb`), { enums: String, defaults: true })
  const { v1 } = grpc.loadPackageDefinition(definition).wherry
  const connection = connect(process.env.KUBECONFIG || `${homedir()}/.kube/config`)
  const resources = new v1.Resources(...connection)
  const volumes = new v1.Volumes(...connection)
  const history = new v1.History(...connection)
  if (await exists(resources)) throw new Error(`claim ${claim} exists, and this program would replace its data`)

  const original = await importRandom(volumes, { capacity: '16Mi', node: from })
  await verify(volumes, 'imported', original)

  await finish(volumes.snapshotVolume({ namespace, claim, snapshot: 'original' }))
  await verify(volumes, 'replaced', await importRandom(volumes, {}))
  await finish(history.restoreApplication({ namespace, subject, point: 'original' }))
  await verify(volumes, 'from the snapshot', original)

  await finish(volumes.moveVolume({ namespace, claim, node: to }))
  await verify(volumes, 'moved', original)

  await backUp(new v1.Backups(...connection))
  await call(resources, 'delete', { target })
  while (await exists(resources)) await setTimeout(200)
  const { points } = await call(history, 'listRestorePoints', { namespace, subject })
  const backup = points.find((point) => point.copies[0].form === 'DATA_COPY_FORM_BACKUP')
  await finish(history.restoreApplication({ namespace, subject, point: backup.id }))
  await verify(volumes, 'from the backup', original)
}

if (process.argv.length !== 5) throw new Error('usage: node data.js ARCHIVE-DIRECTORY NODE OTHER-NODE')
await main(...process.argv.slice(2))
