//! Which changes each format allows. `.ci/schemas` compares Avro's rules with those of Apache Avro.

use logd_schemas::limits::INCOMPATIBILITIES_MAX;
use logd_schemas::{Format, ParsedSchema};

use crate::support::schema;

/// The text may have single quotes for double ones.
fn parse(format: Format, text: &str, references: &[(&str, &str)]) -> ParsedSchema {
    let parsed = ParsedSchema::parse(&schema(format, &text.replace('\'', "\""), references));
    parsed.unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Each row has two parts that replace `@` in the template. `<<` says that only the right one reads the other, `==`
/// that both do, and `!=` that neither does.
fn check(format: Format, template: &str, rows: &str) {
    for row in rows.lines() {
        let sign = ["<<", "==", "!="]
            .into_iter()
            .find(|sign| row.contains(sign))
            .unwrap();
        let parts: [&str; 2] = row.split_once(sign).unwrap().into();
        let [left, right] = parts.map(|part| parse(format, &template.replace('@', part), &[]));
        let reasons = [
            right.incompatibilities(&left),
            left.incompatibilities(&right),
        ];
        assert_eq!(
            reasons.each_ref().map(Vec::is_empty),
            [sign != "!=", sign == "=="],
            "{row}: {reasons:?}"
        );
    }
}

#[test]
fn avro_types() {
    let rows = "'int' << 'long'
        'long' << 'float'
        'float' << 'double'
        'string' == 'bytes'
        'int' != 'boolean'
        'int' == {'type':'int','logicalType':'date'}
        'int' << ['null','long']
        ['int','long'] == 'long'
        {'type':'array','items':'int'} << {'type':'array','items':'long'}
        {'type':'array','items':'int'} != {'type':'map','values':'int'}
        {'type':'fixed','name':'F','size':1} != {'type':'fixed','name':'F','size':2}
        {'type':'fixed','name':'F','size':1} != 'bytes'
        {'type':'fixed','name':'a.F','size':1} == {'type':'fixed','name':'b.F','size':1}
        {'type':'fixed','name':'a.F','size':1} << {'type':'fixed','name':'a.G','size':1,'aliases':['F']}
        {'type':'fixed','name':'a.F','size':1} != {'type':'fixed','name':'b.G','size':1,'aliases':['F']}
        {'type':'enum','name':'E','symbols':['A']} << {'type':'enum','name':'E','symbols':['B','A']}
        {'type':'enum','name':'E','symbols':['A']} << {'type':'enum','name':'E','symbols':['B'],'default':'B'}";
    check(Format::Avro, "@", rows);
}

#[test]
fn avro_fields() {
    let rows = "{'name':'a','type':'int'} <<
        {'name':'a','type':'int','default':0} ==
        {'name':'a','type':['null','int'],'default':0} ==
        {'name':'a','type':'string','default':null} <<
        {'name':'a','type':'int'} << {'name':'b','type':'int','aliases':['a']}
        {'name':'a','type':'int'},{'name':'b','type':'int'} != {'name':'b','type':'int','aliases':['a']}
        {'name':'n','type':['null','R']},{'name':'a','type':'int'} << {'name':'a','type':'long'},{'name':'n','type':['R','null']}";
    check(
        Format::Avro,
        "{'type':'record','name':'R','fields':[@]}",
        rows,
    );
}

#[test]
fn protobuf_fields() {
    let rows = "int32 a = 1; == string b = 2;
        optional int32 a = 1; ==
        int32 a = 1; == optional uint64 b = 1;
        E a = 1; == bool a = 1;
        string a = 1; == repeated bytes a = 1;
        int32 a = 1; != sint32 a = 1;
        float a = 1; != fixed32 a = 1;
        int32 a = 1; << repeated int32 a = 1;
        M a = 1; != N a = 1;
        M a = 1; != bytes a = 1;
        map<int32, M> a = 1; == map<int64, M> b = 1;
        map<int32, M> a = 1; != map<int32, N> a = 1;
        map<int32, M> a = 1; ==
        << message Inner {}
        int32 a = 1; == oneof o { int32 a = 1; }
        oneof o { int32 a = 1; } ==
        oneof o { int32 a = 1; } << oneof p { int32 a = 1; int32 b = 2; }
        oneof o { int32 a = 1; int32 b = 2; } << int32 a = 1; int32 b = 2;
        oneof o { int32 a = 1; int32 b = 2; } << oneof o { int32 a = 1; } optional int32 b = 2;";
    check(
        Format::Protobuf,
        "syntax = 'proto3'; message M { @ } message N {} enum E { A = 0; }",
        rows,
    );
}

#[test]
fn protobuf_files() {
    let rows = "package a; message M {} != package b; message M {}
        message M {} << message N {} message M {}
        enum E { A = 0; B = 1; } == enum E { C = 0; }
        message M {} != message M { required int32 a = 1; }
        message M { required int32 a = 1; } << message M { optional int32 a = 1; }";
    check(Format::Protobuf, "@", rows);
}

#[test]
fn json_values() {
    let rows = "'type':'integer' << 'type':'number'
        'type':'string' << 'type':['string','null']
        'type':'string' == 'type':'string','format':'date','title':'t','minLength':0,'maximum':1
        'type':['string','null'] == 'oneOf':[{'type':'null'},{'type':'string'}]
        'const':1.0 << 'enum':[2,1]
        'enum':['a'] << 'type':'string'
        'type':'boolean' == 'enum':[true,false]
        'maximum':9007199254740992 << 'maximum':9007199254740993
        'exclusiveMinimum':1 << 'minimum':1
        'exclusiveMinimum':1 == 'minimum':1,'exclusiveMinimum':true
        'multipleOf':0.3 << 'multipleOf':1e-2
        'pattern':'^(?=a)','maxLength':3 << 'pattern':'^(?=a)','maxLength':4
        'pattern':'a' != 'pattern':'b'
        'not':{'type':'number'} << 'not':{'type':'integer'}
        'if':{'minimum':1},'then':{'maximum':2} << 'if':{'minimum':1},'then':{'maximum':3}
        'allOf':[{'minimum':1},{'maximum':2}] == 'minimum':1,'maximum':2
        'oneOf':[{'minimum':1},{'maximum':2}] << 'anyOf':[{'minimum':1},{'maximum':2}]
        'items':{'type':'integer'},'uniqueItems':true << 'items':{'type':'number'}
        'items':[{}],'additionalItems':false << 'prefixItems':[{},{'type':'null'}],'items':false
        'contains':{'type':'integer'} << 'contains':{'type':'number'}
        'type':'null' == '$ref':'#/$defs/a~1b%20c','$defs':{'a/b c':{'type':'null'}}
        'type':'null' == '$ref':'#n','$defs':{'a':{'$anchor':'n','type':'null'}}
        'type':'null' == '$id':'urn:root','$ref':'urn:n','$defs':{'a':{'$id':'urn:n','type':'null'}}
        '$ref':'#/a','a':{},'type':'null' ==
        '$ref':'#/a','a':{},'type':'null','$schema':'https://json-schema.org/draft/2020-12/schema' <<";
    check(Format::JsonSchema, "{@}", rows);
}

#[test]
fn json_objects() {
    let open = "'properties':{'a':{'type':'null'}} <<
        'properties':{'a':{}} ==
        'additionalProperties':false <<
        'required':['a','b'] << 'required':['b']
        'required':['a'],'properties':{'a':{'default':1}} ==
        'dependencies':{'a':['b','c']} << 'dependentRequired':{'a':['b']}
        'propertyNames':{'maxLength':1} << 'propertyNames':{'maxLength':2}
        'oneOf':[{'required':['a']}] << 'oneOf':[{'required':['b']},{'required':['a']}]
        'properties':{'n':{'$ref':'#'},'a':{'const':1}} << 'properties':{'n':{'$ref':'#'},'a':{'type':'integer'}}
        'allOf':[{}],'unevaluatedProperties':false << 'allOf':[{'properties':{'a':{'const':1}}}],'unevaluatedProperties':false";
    check(Format::JsonSchema, "{@}", open);
    let closed = "'properties':{} << 'properties':{'a':{'type':'null'}}
        'properties':{} != 'properties':{'a':{}},'required':['a']
        'properties':{'s_1':{'const':1}} << 'patternProperties':{'^s_\\\\d':{'const':1}}
        'properties':{'s_1':{'const':1}} != 'patternProperties':{'^t':{'const':1}}
        'patternProperties':{'^s':{'const':1}} << 'patternProperties':{'^s':{'const':1},'^t':{'const':2}}";
    check(
        Format::JsonSchema,
        "{'additionalProperties':false,@}",
        closed,
    );
}

#[test]
fn a_reason_names_its_place_in_a_reference() {
    let cases = [
        (
            Format::Avro,
            "{'type':'record','name':'Order','fields':[{'name':'lines','type':{'type':'array','items':['null','Line']}}]}",
            r#"{"type":"record","name":"Line","fields":[{"name":"price","type":"@"}]}"#,
            "double",
            "at /lines/*/price: the reader's double cannot read the writer's string",
        ),
        (
            Format::Protobuf,
            "import 'Line'; message Order { repeated Line lines = 1; }",
            "message Line { optional @ price = 2; }",
            "double",
            "at /Order/lines/price: the reader's double cannot read the writer's string in field 2",
        ),
        (
            Format::JsonSchema,
            "{'properties':{'lines':{'items':{'oneOf':[{'type':'null'},{'$ref':'Line'}]}}}}",
            r#"{"type":"object","properties":{"price":{"type":"@"}}}"#,
            "number",
            "at /lines/*/price: the writer allows the type string, but the reader does not",
        ),
    ];
    for (format, text, line, number, expected) in cases {
        let [reader, writer] = [number, "string"]
            .map(|kind| parse(format, text, &[("Line", &line.replace('@', kind))]));
        assert_eq!(reader.incompatibilities(&writer), [expected]);
    }
}

#[test]
fn formats_do_not_read_each_other() {
    let [avro, json] =
        [Format::Avro, Format::JsonSchema].map(|format| parse(format, "{'type':'string'}", &[]));
    assert_eq!(
        avro.incompatibilities(&json),
        ["at /: the reader's format is Avro, but the writer's is JSON Schema"]
    );
}

#[test]
fn reasons_are_few_short_lines() {
    let names = Vec::from_iter((0..50).map(|index| format!("{index}\n{}", "é".repeat(1_000))));
    let reader = parse(
        Format::JsonSchema,
        &format!("{{'required':{names:?}}}"),
        &[],
    );
    let reasons = reader.incompatibilities(&parse(Format::JsonSchema, "true", &[]));
    assert_eq!(reasons.len(), INCOMPATIBILITIES_MAX);
    assert!(
        reasons
            .iter()
            .all(|reason| reason.len() < 500 && !reason.contains('\n'))
    );
}
