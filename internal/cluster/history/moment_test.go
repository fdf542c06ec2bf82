package history

import (
	"errors"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func TestPlanWarnsOfCopiesThatOnlyTheirTimesConnect(t *testing.T) {
	deleted := func(b *bed) {
		copied("v", "n1", points.Trash, "")(b)
		time.Sleep(time.Minute)
		copied("l", "n1", points.Trash, "")(b)
	}
	past := all(bound("logs", "l"), deployed("data", "logs"), deleted, purged("v"), purged("l"))
	checkPlans(t, []planCase{{"deleted a minute apart", past, namespaceTo(""), "data=v@n1 logs=l@n1", "data is 60s older than logs"}})
}

func TestRestoredTemplateStaysOnItsNode(t *testing.T) {
	pinned := func(node string) event {
		return edited("deployments.apps", "db", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: node}
		})
	}
	moved := all(changed(func(v *corev1.PersistentVolume) { v.Spec.NodeAffinity = claims.OnHost("n2") }), pinned("n2"))
	past := all(deployed("data"), pinned("n1"), backup("data"), moved)
	checkPlans(t, []planCase{{"moved since the backup", past, namespaceTo(points.LastBackup), "data=1@n2", ""}})
}

func TestChoicesOmitPointsThatAreRefused(t *testing.T) {
	runWithData(t, "a forgotten snapshot, and only objects", func(b *bed) {
		b.live(backup("data"), backup(), copied("v", "n1", points.Snapshot, ""))
		_, err := b.server.plan(b.Context(), b.user, namespaceTo(""))
		question, asked := errors.AsType[*points.Ambiguity](err)
		if !asked || len(question.Choices) != 1 || question.Choices[0].Copies[0].Form != points.Backup {
			b.Errorf("got %#v, want the backup as the only choice", err)
		}
	})
}

func TestCancelReportsTransferThatHasEndedMeanwhile(t *testing.T) {
	runWithBackup(t, "one claim", func(b *bed, r *request) {
		b.accepts(r)
		var leader sync.WaitGroup
		defer leader.Wait()
		leader.Go(func() {
			time.Sleep(time.Second)
			b.no(restorerecord.Change(b.Context(), b.store, "shop", false, func(log *restorerecord.Log) error {
				log.Restores[0].Plan.Steps[0].Done = true
				log.Restores[0].Enter(restorerecord.Dismissed, time.Now())
				return nil
			}))
		})
		resp, err := b.server.CancelRestore(b.Context(), &wherryv1.CancelRestoreRequest{Namespace: "shop"})
		if err != nil || len(resp.GetRestoredClaims()) != 1 {
			b.Errorf("got %v, %v; want the claim to be restored", resp, err)
		}
	})
}

func TestClaimsOfRemovedNodeStayTogether(t *testing.T) {
	restored := edited(volumesResource, "l", func(v *corev1.PersistentVolume) { v.Spec.NodeAffinity = claims.OnHost("n2") })
	past := all(bound("logs", "l"), backup("data", "logs"), removed("nodes", "n1"), restored, joined("n3", 90000))
	checkPlans(t, []planCase{{"restored one by one", past, claimTo(points.LastBackup), "data=1@n2", ""}})
}
