package settings

import (
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Backup has the settings of backups.
type Backup struct {
	Schedule, DrillSchedule string
	// Retention says whether old backups are removed; Daily, Weekly and Monthly are the generations that stay.
	Retention              bool
	Daily, Weekly, Monthly int64
	MaxPause               time.Duration
	// Memory is in bytes.
	Memory int64
}

// schedule is like value for a schedule.
func schedule(field func(*Settings) *string) func(*Settings, setting, string) bool {
	return func(to *Settings, _ setting, text string) bool {
		*field(to) = text
		_, ok := claims.ParseSchedule(text)
		return ok
	}
}

func size(text string) (int64, error) {
	q, err := resource.ParseQuantity(text)
	return claims.Bytes(&q), err
}
