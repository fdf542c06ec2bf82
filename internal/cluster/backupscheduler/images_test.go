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
			start := func(image string) {
				volume := b.entry(series).Volume.DeepCopy()
				stamp := claims.Stamp{Images: []string{"web=" + image}}
				metav1.SetMetaDataAnnotation(&volume.ObjectMeta, claims.StampAnnotation, stamp.Sign(stampKey))
				b.put("persistentvolumes", volume)
			}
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
