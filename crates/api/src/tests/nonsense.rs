//! Property tests: arbitrary request input is either parsed or rejected.

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, COOKIE, HeaderValue};
use proptest::prelude::*;
use wolfpack_admin::access::{Access, Authority};

use crate::call::Call;
use crate::feed::Cursor;
use crate::login::Shown;
use crate::router;
use crate::visitors::Visitor;

proptest! {
    #[test]
    fn addresses_may_be_anything(path in "/(v1/)?[a-z]{0,9}(/.{0,20}){0,3}", query in ".{0,60}") {
        if let Ok((route, names)) = router::find("GET", &path) {
            prop_assert_eq!(route.path.matches('{').count(), names.len());
        }
        let _ = Call::parameters(&query, ["after", "limit"].into_iter());
        if let Ok(cursor) = query.parse::<Cursor>() {
            prop_assert_eq!(cursor.to_string().parse::<Cursor>(), Ok(cursor));
        }
    }

    #[test]
    fn nobody_is_let_in_by_nonsense(
        shown in prop_oneof![".{0,80}", "(Bearer |__Host-wolfpack=)wolfpack_(session_)?[0-9a-f_]{0,200}"],
    ) {
        let authority = Authority { key: "key".into(), ..Authority::default() };
        let access = Access { authority: Some(authority), ..Access::default() };
        for header in [AUTHORIZATION, COOKIE] {
            let Ok(value) = HeaderValue::from_str(&shown) else { continue };
            let headers = HeaderMap::from_iter([(header, value)]);
            let visitor = Shown::by(&headers).and_then(|s| Visitor::claimed(&access, &s.token));
            prop_assert!(visitor.is_none());
        }
    }
}
