package openapi

import metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

// The types of these packages do not contain their documentation.
const (
	extensions   = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1."
	registration = "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1."
	measurements = "io.k8s.metrics.pkg.apis.metrics.v1beta1."
	metricsV1    = "io.k8s.metrics.pkg.apis.metrics.v1."
)

// ownTexts returns the field descriptions of a type that does not contain its
// documentation. The field "" describes the type itself.
func ownTexts(model string) map[string]string {
	meta := "Standard object's metadata."
	conditions := map[string]string{
		"":                   "The state of one aspect of the object.",
		"type":               "The type of the condition.",
		"status":             "The status of the condition: True, False or Unknown.",
		"reason":             "A one-word, CamelCase reason for the last transition.",
		"message":            "A human-readable message with details about the last transition.",
		"lastTransitionTime": metav1.Condition{}.SwaggerDoc()["lastTransitionTime"],
		"observedGeneration": metav1.Condition{}.SwaggerDoc()["observedGeneration"],
	}
	switch model {
	case "io.k8s.api.certificates.v1.CertificateSigningRequest":
		return map[string]string{"metadata": meta}
	case "io.k8s.apimachinery.pkg.apis.meta.v1.GroupResource":
		return map[string]string{
			"":         "GroupResource names a resource without a version.",
			"group":    "The API group; empty for the core group.",
			"resource": "The plural name of the resource, as in URLs.",
		}
	case extensions + "CustomResourceDefinition":
		return map[string]string{
			"":         "CustomResourceDefinition adds a resource to the API. Its name must be <spec.names.plural>.<spec.group>.",
			"metadata": meta, "spec": "The names, versions and schemas of the resource.",
			"status": "The actual state of the definition.",
		}
	case extensions + "CustomResourceDefinitionCondition", registration + "APIServiceCondition":
		return conditions
	case registration + "APIService":
		return map[string]string{
			"":         "APIService represents the server of an API group and version. Its name must be <version>.<group>.",
			"metadata": meta, "spec": "The group and version, and how to reach the server.", "status": "The actual state of the server.",
		}
	case registration + "APIServiceSpec":
		return map[string]string{
			"group":   "The API group.",
			"version": "The version of the group.",
			"service": "A reference to the service of the API server. " +
				"If it is not set, this server handles the group itself.",
			"insecureSkipTLSVerify": "Disables verification of the server's TLS certificate. " +
				"This is strongly discouraged: use caBundle instead.",
			"caBundle": "A PEM encoded CA bundle that validates the server's certificate. " +
				"If it is not set, the system's trust roots are used.",
			"groupPriorityMinimum": "The minimum priority of the group. Clients prefer groups with a higher priority. " +
				"The highest value of all versions of the group counts; groups of equal priority are sorted by name.",
			"versionPriority": "The priority of this version within its group; higher values come first. " +
				"With equal priorities, the more stable and newer version comes first.",
		}
	case registration + "APIServiceStatus":
		return map[string]string{"conditions": "The current conditions of the APIService."}
	case registration + "ServiceReference", extensions + "ServiceReference":
		return map[string]string{
			"name": "The name of the service.", "namespace": "The namespace of the service.",
			"path": "The URL path at which the webhook is called.", "port": "The port of the service. Defaults to 443.",
		}
	case measurements + "NodeMetrics", measurements + "PodMetrics", measurements + "ContainerMetrics",
		metricsV1 + "NodeMetrics", metricsV1 + "PodMetrics", metricsV1 + "ContainerMetrics":
		return map[string]string{
			"metadata": meta, "timestamp": "The end of the interval in which usage was measured.", "window": "The length of that interval.",
			"usage":      "The usage: the average for CPU, and the working set for memory.",
			"containers": "The usage of each container.", "name": "The name of the container.",
		}
	case extensions + "JSONSchemaProps":
		return schemaTexts()
	}
	return definitionTexts(model)
}

// definitionTexts returns the field descriptions of the parts of a
// CustomResourceDefinition.
func definitionTexts(model string) map[string]string {
	switch model {
	case extensions + "CustomResourceDefinitionSpec":
		return map[string]string{
			"group":                 "The API group of the resource, which is served under /apis/<group>.",
			"names":                 "The resource and kind names.",
			"scope":                 "Whether the resource is cluster- or namespace-scoped: Cluster or Namespaced.",
			"versions":              "All API versions of the resource. Exactly one of them is the storage version.",
			"conversion":            "How objects are converted between versions.",
			"preserveUnknownFields": "Deprecated, and must be false. Use x-kubernetes-preserve-unknown-fields in the schema instead.",
		}
	case extensions + "CustomResourceDefinitionNames":
		return map[string]string{
			"plural":     "The plural name of the resource, in lower case, which is used in URLs.",
			"singular":   "The singular name, in lower case. Defaults to the kind in lower case.",
			"shortNames": "Short names, which kubectl accepts.", "kind": "The kind of the objects, in CamelCase and singular.",
			"listKind":   "The kind of a list of the objects. Defaults to <kind>List.",
			"categories": "Categories to which the resource belongs, such as all.",
		}
	case extensions + "CustomResourceDefinitionStatus":
		return map[string]string{
			"conditions":    "The state of particular aspects, such as Established and NamesAccepted.",
			"acceptedNames": "The names that are actually served. They may differ from those in the spec.",
			"storedVersions": "All versions in which objects were ever stored. " +
				"Versions in this list may not be removed from spec.versions.",
			"observedGeneration": "The generation for which the status was last updated.",
		}
	case extensions + "CustomResourceDefinitionVersion":
		return map[string]string{
			"name": "The name of the version, such as v1 or v2beta1.", "served": "Whether this version is served.",
			"storage":                  "Whether objects are stored in this version. Exactly one version must be the storage version.",
			"deprecated":               "Whether this version is deprecated. Requests to a deprecated version get a warning.",
			"deprecationWarning":       "Overrides the default text of that warning.",
			"schema":                   "The schema for validation, pruning and defaulting of this version.",
			"subresources":             "The subresources of this version.",
			"additionalPrinterColumns": "Additional columns in tables. Defaults to a single column with the age.",
			"selectableFields":         "Fields that can be used in field selectors, at most eight.",
		}
	case extensions + "CustomResourceColumnDefinition":
		return map[string]string{
			"name": "The name of the column.", "type": "The OpenAPI type of the column: integer, number, string, boolean or date.",
			"format": "The OpenAPI format of the column, such as password.", "description": "A human-readable description of the column.",
			"priority": "The importance of the column. Columns with a priority above 0 are shown only in wide output.",
			"jsonPath": "A simple JSON path to the value of the column.",
		}
	case extensions + "SelectableField":
		return map[string]string{"jsonPath": "A simple JSON path to the field, without array notation. " +
			"The field must be a string, boolean or integer outside metadata."}
	case extensions + "CustomResourceConversion":
		return map[string]string{
			"strategy": "None changes only the apiVersion; Webhook calls an external webhook.",
			"webhook":  "How to call the conversion webhook. Required for the strategy Webhook.",
		}
	case extensions + "WebhookConversion":
		return map[string]string{
			"clientConfig":             "How to connect to the webhook.",
			"conversionReviewVersions": "The versions of ConversionReview that the webhook accepts, in order of preference.",
		}
	case extensions + "WebhookClientConfig":
		return map[string]string{
			"url":     "The URL of the webhook, which must begin with https://. Exactly one of url and service must be set.",
			"service": "A reference to the service of the webhook. Exactly one of url and service must be set.",
			"caBundle": "A PEM encoded CA bundle that validates the webhook's certificate. " +
				"If it is not set, the system's trust roots are used.",
		}
	case extensions + "CustomResourceSubresources":
		return map[string]string{
			"status": "Enables the subresource /status, through which only the status can be changed.",
			"scale":  "Enables the subresource /scale, which kubectl scale and autoscalers use.",
		}
	case extensions + "CustomResourceSubresourceScale":
		return map[string]string{
			"specReplicasPath":   "The JSON path to the desired replicas, below .spec.",
			"statusReplicasPath": "The JSON path to the actual replicas, below .status.",
			"labelSelectorPath": "The JSON path to the serialized label selector of the pods, below .spec or .status. " +
				"HorizontalPodAutoscalers require it.",
		}
	case extensions + "CustomResourceValidation":
		return map[string]string{"openAPIV3Schema": "The OpenAPI v3 schema of the objects."}
	case extensions + "ExternalDocumentation":
		return map[string]string{"description": "A description of the documentation.", "url": "The URL of the documentation."}
	case extensions + "ValidationRule":
		return map[string]string{
			"rule": "A CEL expression that must be true. self is the value that the schema describes, " +
				"oldSelf its value before an update.",
			"message":           "The message if validation fails.",
			"messageExpression": "A CEL expression that evaluates to the message if validation fails.",
			"reason": "A machine-readable reason if validation fails: " +
				"FieldValueInvalid, FieldValueForbidden, FieldValueRequired or FieldValueDuplicate.",
			"fieldPath":       "The field that the error refers to, as a JSON path relative to the value.",
			"optionalOldSelf": "Evaluates a rule with oldSelf even if there is no old value. oldSelf is then a CEL optional.",
		}
	}
	return nil
}

// schemaTexts returns the field descriptions of JSONSchemaProps.
func schemaTexts() map[string]string {
	return map[string]string{
		"":   "JSONSchemaProps is a JSON schema as in OpenAPI v3.",
		"id": "The ID of the schema.", "$schema": "The version of JSON schema.", "$ref": "A reference to another schema. Not supported.",
		"description": "A description of the value.", "type": "The type of the value: object, array, string, integer, number or boolean.",
		"format": "An OpenAPI v3 format, such as date-time, byte or int64. Unknown formats are ignored.",
		"title":  "A title for the value.", "default": "The default value.",
		"maximum": "The maximum value.", "exclusiveMaximum": "Whether the value must be less than maximum.",
		"minimum": "The minimum value.", "exclusiveMinimum": "Whether the value must be greater than minimum.",
		"maxLength": "The maximum length of a string.", "minLength": "The minimum length of a string.",
		"pattern":  "A regular expression that a string must match.",
		"maxItems": "The maximum number of items.", "minItems": "The minimum number of items.",
		"uniqueItems": "Whether all items must be different. Must not be true.",
		"multipleOf":  "A number that must divide the value.", "enum": "The allowed values.",
		"maxProperties": "The maximum number of fields.", "minProperties": "The minimum number of fields.",
		"required": "The required fields.",
		"items":    "The schema of the items of an array.", "allOf": "The value must match all of these schemas.",
		"oneOf": "The value must match exactly one of these schemas.",
		"anyOf": "The value must match at least one of these schemas.", "not": "The value must not match this schema.",
		"properties":           "The schemas of the fields of an object, by name.",
		"additionalProperties": "The schema of all fields that properties does not list, or whether such fields are allowed.",
		"patternProperties":    "The schemas of fields by patterns of their names. Not supported.",
		"dependencies":         "The fields or schemas that other fields depend on. Not supported.",
		"additionalItems":      "The schema of additional items. Not supported.", "definitions": "Schemas for references. Not supported.",
		"externalDocs": "A reference to external documentation.", "example": "An example of the value.",
		"nullable": "Whether the value may be null.",
		"x-kubernetes-preserve-unknown-fields": "Keeps fields that the schema does not specify, including nested ones. " +
			"The value must be true if it is set.",
		"x-kubernetes-embedded-resource": "The value is an embedded Kubernetes object, whose apiVersion, " +
			"kind and metadata are validated.",
		"x-kubernetes-int-or-string": "The value is an integer or a string. type must then be empty.",
		"x-kubernetes-list-type": "How a list is merged: atomic (replaced as a whole), " +
			"set (items are unique scalars) or map (items are identified by keys).",
		"x-kubernetes-list-map-keys": "The fields that identify an item if the list type is map.",
		"x-kubernetes-map-type":      "How an object is merged: granular (field by field) or atomic (replaced as a whole).",
		"x-kubernetes-validations":   "Validation rules in the CEL expression language.",
	}
}
