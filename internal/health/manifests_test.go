package health_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// deployment returns a manifest. container and pod are further fields of its template.
func deployment(name, container, pod string) string {
	return fmt.Sprintf(`{kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {app: %[1]s}},
		template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: main, %s}], %s}}}}`, name, container, pod)
}

// service returns a Service for the pods of the Deployment with the same name. spec has further fields.
func service(name, spec string) string {
	return fmt.Sprintf(`{kind: Service, metadata: {name: %s}, spec: {selector: {app: %[1]s}, ports: [{port: 8080}], %s}}`, name, spec)
}

// ingress returns an Ingress for the host shop.example.com. metadata has at least a name.
func ingress(metadata, backend, spec string) string {
	return fmt.Sprintf(`{kind: Ingress, metadata: {%s}, spec: {rules: [{host: shop.example.com, http: {paths: [
		{path: /, pathType: Prefix, backend: {service: {name: %s, port: {number: 8080}}}}]}}], %s}}`, metadata, backend, spec)
}

func settings(data string) string {
	return `{kind: ConfigMap, metadata: {name: wherry, namespace: kube-system}, data: {` + data + `}}`
}

// claim returns the claim data. spec has further fields.
func claim(spec string) string {
	return `{kind: PersistentVolumeClaim, metadata: {name: data},
		spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, ` + spec + `}}`
}

// keyPair returns a certificate of shop.example.com that is valid for 90 days and expires in some days, and
// its key.
func keyPair(days int) (certificate, key string) {
	private := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		DNSNames:     []string{"shop.example.com"},
		NotBefore:    time.Now().AddDate(0, 0, days-90),
		NotAfter:     time.Now().AddDate(0, 0, days),
	}
	encode := func(kind string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	der := must(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))
	return encode("CERTIFICATE", der), encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(private)))
}

// tlsSecret returns the Secret tls, whose certificate expires in some days.
func tlsSecret(days int) string {
	certificate, key := keyPair(days)
	return fmt.Sprintf(`{kind: Secret, metadata: {name: tls}, type: kubernetes.io/tls, stringData: {tls.crt: %q, tls.key: %q}}`,
		certificate, key)
}

// withBackups starts a workload with the claim data on n1, and records a good backup of it and of the state.
func withBackups(c *testCluster) {
	const onVolume = "nodeSelector: {kubernetes.io/hostname: n1}, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"
	c.apply(claim(""), deployment("db", "image: good", onVolume))
	pass(time.Minute)
	config := backupcatalog.Config{ID: "id", Since: time.Now()}
	c.commit(must(record.Put(backupcatalog.ConfigKey, config, store.Cond{})))
	for _, e := range must(backupcatalog.Load(c.store.Mem().Snapshot())).Entries {
		e.Backup.Succeeded = time.Now()
		e.Generations = []backupcatalog.Generation{{Time: time.Now()}}
		c.commit(must(record.Put(config.Key(e.Name), e.Series, store.Cond{})))
	}
}

// changeSeries returns a step that changes the record of the backups of the state, or else of the claim.
func changeSeries(ofState bool, change func(*backupcatalog.Series)) func(*testCluster) {
	return func(c *testCluster) {
		catalog := must(backupcatalog.Load(c.store.Mem().Snapshot()))
		for _, e := range catalog.Entries {
			if ofState == (e.Name == job.StateRepository) {
				change(&e.Series)
				c.commit(must(record.Put(catalog.Key(e.Name), e.Series, store.Cond{})))
			}
		}
	}
}

// failedTask returns a task whose attempts have just failed.
func failedTask() backupcatalog.Task {
	return backupcatalog.Task{Failing: time.Now(), Failures: 3, Error: "the repository does not answer"}
}

// transfer returns a step that records the state of a transfer of the claim's volume, as its controller would.
func transfer(state string) func(*testCluster) {
	return func(c *testCluster) {
		name := lookup[*corev1.PersistentVolumeClaim](c, "PersistentVolumeClaim", "data").Spec.VolumeName
		v := lookup[*corev1.PersistentVolume](c, "PersistentVolume", name).DeepCopy()
		v.Annotations[claims.TransferAnnotation] = `{"id":"a",` + state + `}`
		r := must(kindNamed("PersistentVolume").Record(v))
		c.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
	}
}
