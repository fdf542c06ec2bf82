package api

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
)

// CellUnknown and CellNone are the cells for unknown and missing values.
const (
	CellUnknown = "<unknown>"
	CellNone    = "<none>"
)

// NameColumn returns the first column of nearly every table.
func NameColumn() metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: "Name", Type: "string", Format: "name", Description: metaDoc("name")}
}

// AgeColumn returns the column for cells created by [Age].
func AgeColumn() metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: "Age", Type: "string", Description: metaDoc("creationTimestamp")}
}

func metaDoc(name string) string { return metav1.ObjectMeta{}.SwaggerDoc()[name] }

// TextColumn returns a text column.
func TextColumn(name, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: "string", Description: description}
}

// NumberColumn returns an integer column.
func NumberColumn(name, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: "integer", Description: description}
}

// Wide marks columns that kubectl shows only with -o wide.
func Wide(columns ...metav1.TableColumnDefinition) []metav1.TableColumnDefinition {
	for i := range columns {
		columns[i].Priority = 1
	}
	return columns
}

// Age returns the time since t in the format of kubectl, such as 5m10s or 3d.
func Age(t metav1.Time, now time.Time) string {
	if t.IsZero() {
		return CellUnknown
	}
	return duration.HumanDuration(now.Sub(t.Time))
}

// Row converts a function that returns only cells to the type of Kind.Cells.
func Row[T Object](f func(obj T, now time.Time) []any) func(Object, time.Time) ([]any, []metav1.TableRowCondition) {
	return func(obj Object, now time.Time) ([]any, []metav1.TableRowCondition) { return f(obj.(T), now), nil }
}

// TemplateColumns returns the wide columns of a kind with a pod template; selector describes the last column.
func TemplateColumns(selector string) []metav1.TableColumnDefinition {
	return Wide(
		TextColumn("Containers", "The names of the template's containers."),
		TextColumn("Images", "The images of the template's containers."),
		TextColumn("Selector", selector),
	)
}
