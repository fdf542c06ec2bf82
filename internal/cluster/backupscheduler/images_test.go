package backupscheduler

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestImagesOfGeneration updates an application while its backup runs. A restore warns of another version by these images.
func TestImagesOfGeneration(t *testing.T) {
	const jobTime = time.Hour
	// Each function creates data, and returns their entry and a function that starts an image on the data.
	kinds := map[string]func(*bed) (*backupcatalog.Entry, func(image string)){
		"claim": func(b *bed) (*backupcatalog.Entry, func(string)) {
			series := b.addClaim("data", "n1")
			start := func(image string) { setStamp(b, series, claims.Stamp{Images: []string{"web=" + image}}) }
			start("web:1")
			return b.entry(series), start
		},
		"directory": func(b *bed) (*backupcatalog.Entry, func(string)) {
			deployWeb(b, templateWith(appDir), "n1")
			b.disks["n1"][appDir] = "text"
			return b.view().Directories()[0], func(image string) {
				b.changePods(func(pod *corev1.Pod) { pod.Spec.Containers[0].Image = image })
			}
		},
	}
	for kind, create := range kinds {
		for _, c := range []struct {
			name     string
			cloneAge time.Duration
			want     string
		}{
			{"captured before the update", 55 * time.Minute, "web=web:1"},
			{"captured during the update", 45 * time.Minute, "web=web:2"},
			{"captured after its rollback", 5 * time.Minute, "web=web:1"},
		} {
			run(t, kind+" "+c.name, func(b *bed) {
				e, start := create(b)
				b.cloneAge = c.cloneAge
				b.awaitTurn = func(operation string) {
					if !strings.HasPrefix(operation, "node backup") {
						return
					}
					time.Sleep(10 * time.Minute)
					start("web:2")
					time.Sleep(10 * time.Minute)
					start("web:1")
					time.Sleep(jobTime - 20*time.Minute)
				}
				b.no(b.view().backupVolumes(b.Context(), []*backupcatalog.Entry{e}))
				b.equal("images", strings.Join(b.entry(e.Name).Generations[0].Images, " "), c.want)
			})
		}
	}
}

// TestImagesBeforeRestore replaces the data as soon as the node has read them, as a restore does that has waited for the node.
func TestImagesBeforeRestore(t *testing.T) {
	run(t, "claim", func(b *bed) {
		series := b.addClaim("data", "n1")
		setStamp(b, series, claims.Stamp{Images: []string{"web=web:2"}})
		b.awaitTurn = func(operation string) {
			if strings.HasPrefix(operation, "node backup") {
				time.Sleep(time.Minute)
				setStamp(b, series, claims.Stamp{Origin: "restore", Images: []string{"web=web:1"}})
			}
		}
		b.no(b.view().backupVolumes(b.Context(), []*backupcatalog.Entry{b.entry(series)}))
		b.equal("images", strings.Join(b.entry(series).Generations[0].Images, " "), "web=web:2")
	})
}

// TestImagesAfterRestore begins a backup when a restore has ended, but the stamp still describes the former data.
func TestImagesAfterRestore(t *testing.T) {
	run(t, "claim", func(b *bed) {
		series := b.addClaim("data", "n1")
		setStamp(b, series, claims.Stamp{Images: []string{"web=web:2"}})
		volume := b.entry(series).Volume.DeepCopy()
		volume.Annotations[claims.TransferAnnotation] = `{"id":"restore","kind":"Revert","state":"Done"}`
		b.put("persistentvolumes", volume)
		b.awaitTurn = func(operation string) {
			if strings.HasPrefix(operation, "node backup") {
				setStamp(b, series, claims.Stamp{Origin: "restore", Images: []string{"web=web:1"}})
				time.Sleep(time.Minute)
			}
		}
		b.no(b.view().backupVolumes(b.Context(), []*backupcatalog.Entry{b.entry(series)}))
		b.equal("images", strings.Join(b.entry(series).Generations[0].Images, " "), "web=web:1")
	})
}

func setStamp(b *bed, series string, stamp claims.Stamp) {
	volume := b.entry(series).Volume.DeepCopy()
	metav1.SetMetaDataAnnotation(&volume.ObjectMeta, claims.StampAnnotation, stamp.Sign(stampKey))
	b.put("persistentvolumes", volume)
}

func TestImageHistoryIsLimited(t *testing.T) {
	history := imageHistory{}
	for i := range 1000 {
		history.add("series", imageChange{since: time.Unix(int64(i), 0), images: []string{fmt.Sprint(i)}})
	}
	if got := len(history["series"]); got != maxImageChanges {
		t.Errorf("the history has %d changes, want %d", got, maxImageChanges)
	}
	if got := history.at("series", time.Unix(1000, 0)); got[0] != "999" {
		t.Errorf("the last images are %v, want [999]", got)
	}
}
