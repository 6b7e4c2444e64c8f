//! Edge cases of small values, and the size of a large CRL.

use super::{ALGORITHM, Ca, assert_rejected};
use crate::{
    Crl, CrlEntries, CrlTemplate, LATEST_TIME, Oid, OtherName, SerialNumber, SignatureAlgorithm, Subject,
    der::{self, Reader},
    format_time, parse_time, time,
};

#[test]
fn oids_round_trip_at_the_boundaries_of_their_encoding() {
    for (text, content) in [
        ("1.2", "2a"),
        ("1.2.0.127.128.16384", "2a007f8100818000"),
        ("2.999.1", "883701"),
        (
            "2.25.329800735698586629295641978511506172918",
            "6983f09da7ebcfdee0c7a1a7b2c0948cc8f9d776",
        ),
    ] {
        let oid = Oid::parse(text).unwrap();
        assert_eq!(hex::encode(oid.as_bytes()), content);
        assert_eq!(
            Oid::read(&mut Reader::new(&oid.to_der())).unwrap().to_string(),
            text
        );
    }
    for text in [
        "",
        "1",
        "1.",
        "3.1",
        "1.40",
        "1.2.+3",
        "1.2.a",
        &"1.".repeat(200)[..399],
    ] {
        assert_rejected(Oid::parse(text), "not a valid OID");
    }
}

#[test]
fn times_use_the_type_that_their_year_requires() {
    for (text, tag) in [
        ("0000-01-01T00:00:00Z", der::GENERALIZED_TIME),
        ("1949-12-31T23:59:59Z", der::GENERALIZED_TIME),
        ("1950-01-01T00:00:00Z", der::UTC_TIME),
        ("2049-12-31T23:59:59Z", der::UTC_TIME),
        ("2050-01-01T00:00:00Z", der::GENERALIZED_TIME),
        ("9999-12-31T23:59:59Z", der::GENERALIZED_TIME),
    ] {
        let der = time::encode(parse_time(text).unwrap()).unwrap();
        assert_eq!(der[0], tag, "{text}");
        assert_eq!(format_time(time::read(&mut Reader::new(&der)).unwrap()), text);
    }
    assert_eq!(parse_time("1970-01-01T01:00:01.9+01:00"), Ok(1));
    for text in ["2030-01-01", "2030-01-01T00:00:00", "9999-12-31T23:59:59-01:00"] {
        assert_rejected(parse_time(text), "is not a time");
    }
    assert_rejected(time::encode(LATEST_TIME + 1), "years 0 to 9999");
}

#[test]
fn a_serial_number_has_one_form_however_it_is_written() {
    for text in ["8a:0b", "8A-0B", "8a0b", "00:8a:0b"] {
        let number = SerialNumber::parse(text).unwrap();
        assert_eq!(
            (number.to_string().as_str(), number.to_der()),
            ("8a:0b", vec![2, 3, 0, 0x8a, 0x0b])
        );
    }
    assert_eq!(SerialNumber::parse("00").unwrap().to_der(), [2, 1, 0]);
    assert!(SerialNumber::parse("ff").unwrap() < SerialNumber::parse("01:00").unwrap());
    assert_rejected(SerialNumber::parse(""), "not a serial number");
    assert_rejected(SerialNumber::parse("1:2"), "not a serial number");
    assert_rejected(SerialNumber::parse(&"11".repeat(33)), "at most 32 bytes");
}

#[test]
fn text_cannot_pass_for_other_parts_of_a_name() {
    let subject = Subject {
        common_name: "a,O=b\n".into(),
        ..Subject::default()
    };
    assert_eq!(subject.to_name().to_string(), r"CN=a\,O=b\0a");
    assert_eq!(
        OtherName::parse("1.2.3;utf-8:a:b;c").unwrap().to_string(),
        "1.2.3;UTF8:a:b;c"
    );
    assert_rejected(OtherName::parse("1.2.3;IA5:a"), "only the type UTF8");
}

#[test]
fn signature_algorithms_round_trip() {
    for algorithm in SignatureAlgorithm::ALL {
        assert_eq!(SignatureAlgorithm::from_der(&algorithm.to_der()), Some(algorithm));
        assert_eq!(
            SignatureAlgorithm::parse(&algorithm.name().to_lowercase()),
            Ok(algorithm)
        );
    }
}

#[test]
fn a_large_crl_round_trips_and_only_its_issuer_has_signed_it() {
    let [ca, namesake] = [(); 2].map(|()| Ca::new("CA", None, |_| {}));
    let mut entries = CrlEntries::default();
    let serial_number = |index: u32| SerialNumber::from_bytes(&index.to_be_bytes()).unwrap();
    for index in 0..100_000 {
        entries.push(&serial_number(index), index.into()).unwrap();
    }
    let template = CrlTemplate {
        number: u64::MAX,
        delta_base: Some(7),
        ..CrlTemplate::default()
    };
    let unsigned = template.prepare(&ca.certificate, ALGORITHM, &entries).unwrap();
    assert!(unsigned.clone().sign(&namesake.key).is_err());
    let crl = Crl::from_der(&unsigned.sign(&ca.key).unwrap()).unwrap();
    assert_eq!((crl.number, crl.delta_base), (Some(u64::MAX), Some(7)));
    let pairs = crl
        .entries
        .iter()
        .map(|entry| (entry.serial_number, entry.revoked_at));
    assert!(pairs.eq((0..100_000).map(|index| (serial_number(index), i64::from(index)))));
    assert!(crl.is_signed_by(&ca.certificate) && !crl.is_signed_by(&namesake.certificate));
}
