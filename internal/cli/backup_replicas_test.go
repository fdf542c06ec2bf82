package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const databasePath = "/apis/postgresql.cnpg.io/v1/namespaces/default/clusters/pg"

// backupsWithDatabase returns backups with the database pg, its Service, and its claims, each given as NAME=ROLE.
func backupsWithDatabase(t *testing.T, roles ...string) fakeBackups {
	const owned = "ownerReferences: [{uid: former-pg, controller: true}]"
	var s fakeBackups
	add := func(resource, text string) {
		s.objects = append(s.objects, &wherryv1.ReadNamespaceResponse{Resource: resource, ObjectJson: jsonText(t, text)})
	}
	add("namespaces", "{apiVersion: v1, kind: Namespace, metadata: {name: default}}")
	add("clusters", "{apiVersion: postgresql.cnpg.io/v1, kind: Cluster, metadata: {namespace: default, name: pg, uid: former-pg}}")
	add("services", "{apiVersion: v1, kind: Service, metadata: {namespace: default, name: pg-rw, "+owned+"}}")
	for _, entry := range roles {
		name, role, _ := strings.Cut(entry, "=")
		add(claimsResource, fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {namespace: default, name: %s, %s, "+
			"labels: {cnpg.io/cluster: pg, cnpg.io/instanceName: %[1]s, cnpg.io/instanceRole: %[3]q}}}", name, owned, role))
	}
	return s
}

func TestRestoreOfReplicatedDatabase(t *testing.T) {
	const restore = "POST volume: Restore on n1, Claiming"
	const emptyClaim = "POST PersistentVolumeClaim"
	objects := []string{"POST Service", "POST Cluster", "PATCH pg-rw"}
	scratch, volume := boundClaim()
	scratch.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: claimKind}
	scratch.Name = "scratch"
	volume.Spec.ClaimRef.Name = "scratch"
	for _, tt := range []struct {
		name    string
		roles   []string
		from    []string
		cluster answers
		// restored has the claims that get a backup, and writes what follows the creation of the namespace.
		restored, writes []string
		printed, err     string
	}{
		{
			name: "only the primary gets its backup", roles: []string{"a=replica", "b=primary", "joining="},
			restored: []string{"b"}, writes: append([]string{restore}, objects...), printed: "claim a is left out",
		},
		{
			name: "all claims of the primary get theirs", roles: []string{"a=primary", "a-wal=primary", "b=replica"},
			restored: []string{"a", "a-wal"}, writes: append([]string{restore, restore}, objects...),
		},
		{
			name: "a replica has the only backup, and no claim gets an owner", roles: []string{"a=replica", "scratch=primary"},
			restored: []string{"a"}, writes: append([]string{restore, emptyClaim}, objects...),
		},
		{
			name: "a part of the primary has no backup", roles: []string{"scratch=primary", "a=primary", "b=replica"},
			restored: []string{"a", "b"}, writes: append([]string{restore, restore, emptyClaim}, objects...),
		},
		{
			name: "there was no primary", roles: []string{"a=replica"},
			restored: []string{"a"}, writes: append([]string{restore}, objects...),
		},
		{
			name: "the user names the copy of a replica", roles: []string{"a=primary", "b=replica"}, from: []string{"0123abcd"},
			restored: []string{"a", "b"}, writes: append([]string{restore, restore}, objects...),
		},
		{
			name: "the primary comes from the trash", roles: []string{"a=primary", "b=replica"}, from: []string{"pvc-a"},
			cluster:  trash(trashed("pvc-a", "a", time.Hour)),
			restored: []string{"a", "b"}, writes: append([]string{"POST volume: Undelete on n1, Undeleting", restore}, objects...),
		},
		{
			name: "a replica is in the trash", roles: []string{"a=primary", "b=replica"}, cluster: trash(trashed("pvc-b", "b", time.Hour)),
			restored: []string{"a"}, writes: append([]string{restore}, objects...), printed: "volume undelete b",
		},
		{
			name: "the primary keeps its data", roles: []string{"scratch=primary", "b=replica"},
			cluster: answers{claimsPath + "/scratch": scratch, volumePath: volume, dataPath: "data"}, writes: objects,
		},
		{
			name: "the operator has deleted the Service", roles: []string{"a=primary"},
			cluster:  answers{"PATCH namespaces/default/services/pg-rw": apierr.NotFound("services", "pg-rw")},
			restored: []string{"a"}, writes: []string{restore, "POST Service", "POST Cluster"},
		},
		{
			name: "the database exists", roles: []string{"a=primary"},
			cluster: answers{databasePath: json.RawMessage(`{"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster"}`)},
			err:     "while CloudNativePG's Cluster pg exists",
		},
		{
			name: "a replica has later data", roles: []string{"a=primary", "data=replica"}, cluster: withData(),
			err: "claim data has the data of a replica",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, printed := fakeVolumes(t, tt.cluster)
			var restored []string
			api.controller = func(pv *corev1.PersistentVolume) *corev1.PersistentVolume { // under the lock of api
				name := pv.Spec.ClaimRef.Name
				restored = append(restored, name)
				api.answers[claimsPath+"/"+name] = json.RawMessage(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim"}`)
				return completeTransfer(pv)
			}
			r := newRestorer(v, backupsWithDatabase(t, tt.roles...), restoreFlags{from: tt.from})
			wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), tt.err)
			if tt.err != "" {
				api.wantWrites(t)
				return
			}
			api.wantWrites(t, append([]string{"POST Namespace"}, tt.writes...)...)
			if diff := cmp.Diff(tt.restored, restored); diff != "" {
				t.Errorf("restored claims (-want +got):\n%s", diff)
			}
			wantPrinted(t, printed, tt.printed)
		})
	}
}
